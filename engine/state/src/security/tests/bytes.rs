//! Tests of the encodings: golden bytes, snapshots in all layouts, backups, and corrupt input.

use super::*;
use flumen_model::node::features::{Feature, Level};
use flumen_model::security::PatternFilter;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The encoding of `credential(Sha256, fill)`.
fn credential_hex(fill: &str) -> String {
    format!("01 00100000 02000000 {fill}{fill} 20000000 {key} 20000000 {key}", key = fill.repeat(32))
}

const ACL_HEX: &str = "02 04 03 02 01000000 74 08000000 557365723a617070 01000000 2a";

fn golden() -> Vec<(SecurityChange, String)> {
    let filter = AclFilter {
        pattern: PatternFilter::Match,
        operation: Some(Operation::Write),
        resource_name: Some("t".into()),
        ..AclFilter::default()
    };
    let rates = vec![(QuotaKind::Fetch, Some(7)), (QuotaKind::Produce, None)];
    vec![
        (
            init("a", 0xcc),
            format!("1a00 0100 02 {} 01000000 61 01000000 {}", "cc".repeat(32), credential_hex("aa")),
        ),
        (SecurityChange::SetMode(SecurityMode::Observe), "1b00 0100 01".into()),
        (
            alter_user("b", &[ScramMechanism::Sha256], &[ScramMechanism::Sha512]),
            format!("1c00 0100 01000000 62 01000000 {} 01000000 02 00", credential_hex("bb")),
        ),
        (SecurityChange::DeleteUser { name: "b".into() }, "1d00 0100 01000000 62".into()),
        (set_super_user("User:b", true), "1e00 0100 06000000 557365723a62 01".into()),
        (
            SecurityChange::CreateAcls(vec![prefixed(deny(allow(Operation::Read, "t")))]),
            format!("1f00 0100 01000000 {ACL_HEX}"),
        ),
        (SecurityChange::DeleteAcls(filter), "2000 0100 01 02 04 01 01 01000000 74 00 00".into()),
        (
            SecurityChange::AlterQuota { entity: entity("*", "c"), rates },
            "2100 0100 01 02 01000000 63 02000000 01 01 0700000000000000 00 00".into(),
        ),
    ]
}

#[test]
fn commands_have_these_bytes_and_no_other_encoding() {
    for (change, expected) in golden() {
        let command = Command::Security(change);
        let bytes = command.encode();
        assert_eq!(hex(&bytes), expected.replace(' ', ""));
        assert_eq!(Command::decode(&bytes), Ok(command));
        for at in 0..bytes.len() {
            assert_eq!(Command::decode(&bytes[..at]).unwrap_err().code, Code::InvalidRequest);
            let mut changed = bytes.to_vec();
            changed[at] ^= 2;
            assert!(Command::decode(&changed).iter().all(|command| command.encode() == changed));
        }
    }
}

#[test]
fn a_snapshot_of_version_4_appends_these_bytes() {
    let mut fixture = Fixture::unsecured();
    fixture.command(&Command::FinalizeFeatures { features: Feature::Security.bit() }).unwrap();
    let before = fixture.0.snapshot();
    assert_eq!(before[..2], [1, 0], "the feature alone does not change the format");
    [0, 5, 7].into_iter().for_each(|at| drop(fixture.run(golden().swap_remove(at).0)));
    let expected = format!(
        "0300000000000000 02 {} 01000000 01000000 61 0100000000000000 01000000 {} \
         01000000 06000000 557365723a61 01000000 {ACL_HEX} \
         01000000 01 02 01000000 63 0000000000000000 0700000000000000",
        "cc".repeat(32),
        credential_hex("aa")
    );
    let after = fixture.0.snapshot();
    assert_eq!((&after[..2], hex(&after[before.len()..])), (&[4, 0][..], expected.replace(' ', "")));
}

/// Tables with two rows of each kind, after some deletions.
fn populated(features: u64) -> Fixture {
    let acls = ["a", "b", "gone"].map(|name| Acl { host: HOST.to_string(), ..allow(Operation::Read, name) });
    let mut fixture = Fixture::with_acls(acls);
    fixture.command(&Command::FinalizeFeatures { features }).unwrap();
    for name in ["app", "gone"] {
        fixture.run(alter_user(name, ScramMechanism::ALL, &[]));
        fixture.run(set_super_user(&format!("User:{name}!"), true));
        fixture.run(set_quota(entity(name, "c"), QuotaKind::Fetch, Some(1)));
    }
    fixture.run(set_quota(entity("-", "*"), QuotaKind::Produce, Some(2)));
    fixture.run(SecurityChange::DeleteUser { name: "gone".into() });
    fixture.run(set_super_user("User:gone!", false));
    fixture.run(SecurityChange::DeleteAcls(AclFilter {
        resource_name: Some("gone".into()),
        ..AclFilter::default()
    }));
    fixture
}

fn encoded(tables: &SecurityTables) -> Vec<u8> {
    let mut out = ::bytes::BytesMut::new();
    tables.put(&mut out);
    out.to_vec()
}

#[test]
fn snapshots_and_backups_of_every_layout_keep_the_tables() {
    for features in [0, Feature::Cluster.bit(), Feature::Cluster.bit() | Feature::Reassignments.bit()] {
        let fixture = populated(features);
        let backup = fixture.0.to_standalone(Uuid::from_u128(9), 2);
        assert_eq!(backup.view().features(), Level::OLDEST.features());
        for metadata in [&fixture.0, &backup] {
            let restored = Fixture(Metadata::restore(&metadata.snapshot()).unwrap());
            assert_eq!(restored.0.snapshot(), metadata.snapshot());
            assert_eq!(encoded(&restored.tables()), encoded(&fixture.tables()));
            assert!(restored.may(Operation::Read, "a"));
        }
    }
}

#[test]
fn a_backup_has_the_release_level_of_its_source() {
    for level in [Level::OLDEST, Level::NEWEST] {
        let mut fixture = Fixture::unsecured();
        let features = Feature::Cluster.bit() | level.features();
        fixture.command(&Command::FinalizeFeatures { features }).unwrap();
        let backup = fixture.0.to_standalone(Uuid::from_u128(9), 2).snapshot();
        assert_eq!(Metadata::restore(&backup).unwrap().view().features(), level.features());
    }
}

#[test]
fn the_counted_size_is_the_encoded_size() {
    let tables = populated(0).tables();
    let header_and_counts = 8 + 1 + 32 + 4 * 4;
    assert_eq!(tables.bytes + header_and_counts, encoded(&tables).len());
}

#[test]
fn a_changed_snapshot_is_rejected_or_round_trips() {
    let fixture = populated(0);
    let bytes = fixture.0.snapshot();
    for at in 0..bytes.len() {
        assert_eq!(Metadata::restore(&bytes[..at]).unwrap_err().code, Code::Corrupt);
        for flip in [1, 3, 8, 0x80] {
            let mut changed = bytes.to_vec();
            changed[at] ^= flip;
            assert!(Metadata::restore(&changed).iter().all(|state| state.snapshot() == changed), "{at}");
        }
    }
    let mut locked_out = bytes.to_vec();
    let name = bytes.windows(5).position(|name| name == b"admin").unwrap();
    locked_out[name + 4] = b'm';
    assert_eq!(Metadata::restore(&locked_out).unwrap_err().code, Code::Corrupt);
}

#[test]
fn live_settings_survive_snapshots_with_and_without_security_and_a_backup_keeps_the_clusters() {
    use crate::metadata::SettingsChange;
    let change = |node, value: Option<&str>| {
        Command::Settings(SettingsChange { node, values: vec![("k".into(), value.map(Into::into))] })
    };
    let node = Some(flumen_model::NodeId::FIRST);
    assert_eq!(
        hex(&change(node, Some("v")).encode()),
        "22000100 01 01000000 01000000 01000000 6b 01 01000000 76".replace(' ', "")
    );
    for mut fixture in
        [Fixture::unsecured(), populated(Feature::Cluster.bit() | Feature::Reassignments.bit())]
    {
        let version = fixture.0.snapshot()[0];
        [None, node].into_iter().for_each(|scope| drop(fixture.command(&change(scope, Some("v"))).unwrap()));
        for (metadata, own) in
            [(&fixture.0, Some("v")), (&fixture.0.to_standalone(Uuid::from_u128(9), 2), None)]
        {
            let view = Metadata::restore(&metadata.snapshot()).unwrap().view();
            assert_eq!([None, node].map(|scope| view.settings().get(scope, "k")), [Some("v"), own]);
            assert_eq!(encoded(view.security()), encoded(&fixture.tables()));
        }
        [None, node].into_iter().for_each(|scope| drop(fixture.command(&change(scope, None)).unwrap()));
        assert_eq!(fixture.0.snapshot()[0], version);
    }
}
