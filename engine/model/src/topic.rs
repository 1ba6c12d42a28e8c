//! Topic names and the values of topic settings.

pub use crate::node::topic::{
    Change, DEAD_LETTER_PREFIX, Durability, Effective, SettingType, Source, Timestamps, TopicName,
    check_name, check_not_reserved,
};
