//! Kafka's error codes, written out so that the tests do not depend on the node's own table.

pub(super) const ILLEGAL_GENERATION: i32 = 22;
pub(super) const UNKNOWN_MEMBER_ID: i32 = 25;
pub(super) const OUT_OF_ORDER_SEQUENCE_NUMBER: i32 = 45;
pub(super) const INVALID_PRODUCER_EPOCH: i32 = 47;
pub(super) const INVALID_TXN_STATE: i32 = 48;
pub(super) const INVALID_PRODUCER_ID_MAPPING: i32 = 49;
pub(super) const INVALID_TRANSACTION_TIMEOUT: i32 = 50;
pub(super) const UNSTABLE_OFFSET_COMMIT: i32 = 88;
pub(super) const PRODUCER_FENCED: i32 = 90;
pub(super) const TRANSACTIONAL_ID_NOT_FOUND: i32 = 105;
pub(super) const TRANSACTION_ABORTABLE: i32 = 120;
