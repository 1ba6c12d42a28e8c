//! Tests of the deprecated items that programs written for earlier releases use. `.ci/api` compares the
//! rest of the API with each release.
#![allow(deprecated)]

use bytes::BytesMut;
use flumen_client::model::limits::{BATCH_BYTES_HARD_MAX, KAFKA_ELEMENTS_MAX, Limits};
use flumen_client::model::topic::{SETTINGS, Setting, SettingType, TopicSettings};
use flumen_client::wire::KINDS;

#[test]
fn constants_keep_their_values() {
    assert_eq!((KAFKA_ELEMENTS_MAX, BATCH_BYTES_HARD_MAX), (100_000, 16 << 20));
}

#[test]
fn the_exported_tables_do_not_grow_with_those_of_the_node() {
    let settings: &[Setting; 39] = &SETTINGS;
    assert_eq!((settings[0].key, settings[38].key), ("retention.ms", "queue.delay.ms"));
    assert_eq!(settings[0].setting_type(), SettingType::Long);
    let effective = TopicSettings::default().effective(&Limits::production());
    assert!(effective.iter().map(|one| one.key).eq(settings.iter().map(|one| one.key)));
    assert_eq!(KINDS.len(), 35);
}

#[test]
fn topic_settings_use_the_given_limits_and_survive_encoding() {
    let settings = TopicSettings::default().altered([("retention.ms", "5")]).unwrap();
    assert_eq!(settings.segment_bytes(&Limits { segment_bytes: 7, ..Limits::small() }), 7);
    let mut bytes = BytesMut::new();
    settings.encode(&mut bytes);
    assert_eq!(TopicSettings::decode(&bytes).unwrap().0.retention_ms(), Some(5));
}

/// Release 0.1.0 had no features, so `default-features = false` must remove nothing.
#[test]
fn the_api_depends_on_no_feature_and_the_released_feature_exists() {
    let manifest: toml::Table = include_str!("../../Cargo.toml").parse().unwrap();
    assert_eq!(manifest["features"]["tokio"].as_array(), Some(&Vec::new()));
    assert!(!include_str!("../../src/lib.rs").contains("feature ="));
}
