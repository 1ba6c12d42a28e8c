//! Topic names and the values of topic settings.
//!
//! The deprecated items are the node's table of settings. They remain so that programs written for 0.1.0
//! compile.

mod deprecated;

pub use crate::node::topic::{
    Change, DEAD_LETTER_PREFIX, DEAD_LETTERS_BEFORE, Durability, Effective, SettingType, Source, Timestamps,
    TopicName, check_name, check_not_reserved,
};
pub use deprecated::*;
