//! The shapes of the requests that the `kafka-protocol` crate decodes, field by field in the order of Kafka's
//! schemas. A test compares each with that crate's encoding, in every version.

use crate::shape::Field;
use crate::shape::Shape::{self, Array, Blob, Fixed, OptionalStruct, StructArray, Text};

const BOOL: Shape = Fixed(1);
const I8: Shape = Fixed(1);
const I16: Shape = Fixed(2);
const I32: Shape = Fixed(4);
const I64: Shape = Fixed(8);
const F64: Shape = Fixed(8);
const UUID: Shape = Fixed(16);

const fn of(shape: Shape) -> Field {
    Field::of(shape)
}
const fn from(first: i16, shape: Shape) -> Field {
    Field::from(first, shape)
}
const fn until(last: i16, shape: Shape) -> Field {
    Field::until(last, shape)
}

/// Marks an API with a hand-written codec.
pub(crate) const BY_HAND: &[Field] = &[];

pub(crate) const LIST_OFFSETS: &[Field] = &[
    of(I32),
    from(2, I8),
    of(StructArray(&[of(Text), of(StructArray(&[of(I32), from(4, I32), of(I64), until(0, I32)]))])),
    from(10, I32),
];
pub(crate) const METADATA: &[Field] =
    &[of(StructArray(&[from(10, UUID), of(Text)])), from(4, BOOL), Field::within(8, 10, BOOL), from(8, BOOL)];
pub(crate) const FIND_COORDINATOR: &[Field] = &[until(3, Text), from(1, I8), from(4, Array(&Text))];
pub(crate) const API_VERSIONS: &[Field] = &[from(3, Text), from(3, Text)];
pub(crate) const CREATE_TOPICS: &[Field] = &[
    of(StructArray(&[
        of(Text),
        of(I32),
        of(I16),
        of(StructArray(&[of(I32), of(Array(&I32))])),
        of(StructArray(&[of(Text), of(Text)])),
    ])),
    of(I32),
    from(1, BOOL),
];
pub(crate) const DELETE_TOPICS: &[Field] =
    &[from(6, StructArray(&[of(Text), of(UUID)])), until(5, Array(&Text)), of(I32)];
pub(crate) const DELETE_RECORDS: &[Field] =
    &[of(StructArray(&[of(Text), of(StructArray(&[of(I32), of(I64)]))])), of(I32)];
pub(crate) const INIT_PRODUCER_ID: &[Field] = &[of(Text), of(I32), from(3, I64), from(3, I16)];
pub(crate) const OFFSET_FOR_LEADER_EPOCH: &[Field] =
    &[from(3, I32), of(StructArray(&[of(Text), of(StructArray(&[of(I32), from(2, I32), of(I32)]))]))];
pub(crate) const DESCRIBE_CONFIGS: &[Field] =
    &[of(StructArray(&[of(I8), of(Text), of(Array(&Text))])), from(1, BOOL), from(3, BOOL)];
pub(crate) const ALTER_CONFIGS: &[Field] =
    &[of(StructArray(&[of(I8), of(Text), of(StructArray(&[of(Text), of(Text)]))])), of(BOOL)];
pub(crate) const INCREMENTAL_ALTER_CONFIGS: &[Field] =
    &[of(StructArray(&[of(I8), of(Text), of(StructArray(&[of(Text), of(I8), of(Text)]))])), of(BOOL)];
pub(crate) const DESCRIBE_LOG_DIRS: &[Field] = &[of(StructArray(&[of(Text), of(Array(&I32))]))];
pub(crate) const CREATE_PARTITIONS: &[Field] =
    &[of(StructArray(&[of(Text), of(I32), of(StructArray(&[of(Array(&I32))]))])), of(I32), of(BOOL)];
pub(crate) const ELECT_LEADERS: &[Field] =
    &[from(1, I8), of(StructArray(&[of(Text), of(Array(&I32))])), of(I32)];
pub(crate) const ALTER_PARTITION_REASSIGNMENTS: &[Field] =
    &[of(I32), from(1, BOOL), of(StructArray(&[of(Text), of(StructArray(&[of(I32), of(Array(&I32))]))]))];
pub(crate) const LIST_PARTITION_REASSIGNMENTS: &[Field] =
    &[of(I32), of(StructArray(&[of(Text), of(Array(&I32))]))];
pub(crate) const DESCRIBE_CLUSTER: &[Field] = &[of(BOOL), from(1, I8), from(2, BOOL)];
pub(crate) const DESCRIBE_PRODUCERS: &[Field] = &[of(StructArray(&[of(Text), of(Array(&I32))]))];
pub(crate) const DESCRIBE_TOPIC_PARTITIONS: &[Field] =
    &[of(StructArray(&[of(Text)])), of(I32), of(OptionalStruct(&[of(Text), of(I32)]))];

pub(crate) const SASL_HANDSHAKE: &[Field] = &[of(Text)];
pub(crate) const SASL_AUTHENTICATE: &[Field] = &[of(Blob)];
pub(crate) const DESCRIBE_USER_CREDENTIALS: &[Field] = &[of(StructArray(&[of(Text)]))];
pub(crate) const ALTER_USER_CREDENTIALS: &[Field] = &[
    of(StructArray(&[of(Text), of(I8)])),
    of(StructArray(&[of(Text), of(I8), of(I32), of(Blob), of(Blob)])),
];
/// An ACL, or a filter for ACLs.
pub(crate) const DESCRIBE_ACLS: &[Field] = &[of(I8), of(Text), of(I8), of(Text), of(Text), of(I8), of(I8)];
pub(crate) const LIST_OF_ACLS: &[Field] = &[of(StructArray(DESCRIBE_ACLS))];
pub(crate) const DESCRIBE_CLIENT_QUOTAS: &[Field] =
    &[of(StructArray(&[of(Text), of(I8), of(Text)])), of(BOOL)];
pub(crate) const ALTER_CLIENT_QUOTAS: &[Field] = &[
    of(StructArray(&[
        of(StructArray(&[of(Text), of(Text)])),
        of(StructArray(&[of(Text), of(F64), of(BOOL)])),
    ])),
    of(BOOL),
];
pub(crate) const DESCRIBE_QUORUM: &[Field] = &[of(StructArray(&[of(Text), of(StructArray(&[of(I32)]))]))];
pub(crate) const LIST_CONFIG_RESOURCES: &[Field] = &[from(1, Array(&I8))];

pub(crate) const OFFSET_COMMIT: &[Field] = &[
    of(Text),
    from(1, I32),
    from(1, Text),
    from(7, Text),
    Field::within(2, 4, I64),
    of(StructArray(&[of(Text), of(StructArray(&[of(I32), of(I64), from(6, I32), of(Text)]))])),
];
pub(crate) const OFFSET_FETCH: &[Field] = &[
    until(7, Text),
    until(7, StructArray(&[of(Text), of(Array(&I32))])),
    from(
        8,
        StructArray(&[of(Text), from(9, Text), from(9, I32), of(StructArray(&[of(Text), of(Array(&I32))]))]),
    ),
    from(7, BOOL),
];
pub(crate) const JOIN_GROUP: &[Field] = &[
    of(Text),
    of(I32),
    from(1, I32),
    of(Text),
    from(5, Text),
    of(Text),
    of(StructArray(&[of(Text), of(Blob)])),
    from(8, Text),
];
pub(crate) const HEARTBEAT: &[Field] = &[of(Text), of(I32), of(Text), from(3, Text)];
pub(crate) const LEAVE_GROUP: &[Field] =
    &[of(Text), until(2, Text), from(3, StructArray(&[of(Text), of(Text), from(5, Text)]))];
pub(crate) const SYNC_GROUP: &[Field] = &[
    of(Text),
    of(I32),
    of(Text),
    from(3, Text),
    from(5, Text),
    from(5, Text),
    of(StructArray(&[of(Text), of(Blob)])),
];
pub(crate) const DESCRIBE_GROUPS: &[Field] = &[of(Array(&Text)), from(3, BOOL)];
pub(crate) const LIST_GROUPS: &[Field] = &[from(4, Array(&Text)), from(5, Array(&Text))];
pub(crate) const DELETE_GROUPS: &[Field] = &[of(Array(&Text))];
pub(crate) const OFFSET_DELETE: &[Field] =
    &[of(Text), of(StructArray(&[of(Text), of(StructArray(&[of(I32)]))]))];
pub(crate) const CONSUMER_GROUP_HEARTBEAT: &[Field] = &[
    of(Text),
    of(Text),
    of(I32),
    of(Text),
    of(Text),
    of(I32),
    of(Array(&Text)),
    from(1, Text),
    of(Text),
    of(StructArray(&[of(UUID), of(Array(&I32))])),
];
pub(crate) const CONSUMER_GROUP_DESCRIBE: &[Field] = &[of(Array(&Text)), of(BOOL)];

pub(crate) const SHARE_GROUP_HEARTBEAT: &[Field] = &[of(Text), of(Text), of(I32), of(Text), of(Array(&Text))];
pub(crate) const DESCRIBE_SHARE_GROUP_OFFSETS: &[Field] =
    &[of(StructArray(&[of(Text), of(StructArray(&[of(Text), of(Array(&I32))]))]))];
pub(crate) const ALTER_SHARE_GROUP_OFFSETS: &[Field] =
    &[of(Text), of(StructArray(&[of(Text), of(StructArray(&[of(I32), of(I64)]))]))];
pub(crate) const DELETE_SHARE_GROUP_OFFSETS: &[Field] = &[of(Text), of(StructArray(&[of(Text)]))];

pub(crate) const ADD_PARTITIONS_TO_TXN: &[Field] =
    &[of(Text), of(I64), of(I16), of(StructArray(&[of(Text), of(Array(&I32))]))];

pub(crate) const ADD_OFFSETS_TO_TXN: &[Field] = &[of(Text), of(I64), of(I16), of(Text)];

pub(crate) const END_TXN: &[Field] = &[of(Text), of(I64), of(I16), of(BOOL)];

pub(crate) const WRITE_TXN_MARKERS: &[Field] =
    &[of(StructArray(&[of(I64), of(I16), of(BOOL), of(StructArray(&[of(Text), of(Array(&I32))])), of(I32)]))];

pub(crate) const TXN_OFFSET_COMMIT: &[Field] = &[
    of(Text),
    of(Text),
    of(I64),
    of(I16),
    from(3, I32),
    from(3, Text),
    from(3, Text),
    of(StructArray(&[of(Text), of(StructArray(&[of(I32), of(I64), from(2, I32), of(Text)]))])),
];

pub(crate) const DESCRIBE_TRANSACTIONS: &[Field] = &[of(Array(&Text))];

pub(crate) const LIST_TRANSACTIONS: &[Field] =
    &[of(Array(&Text)), of(Array(&I64)), from(1, I64), from(2, Text)];
