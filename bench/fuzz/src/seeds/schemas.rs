//! Seeds for the decoders of Avro and Protobuf. Each has a schema, a line feed and a record.

use super::{Seed, seed};
use flumen_schemas::fuzz_targets::{AVRO_SCHEMA, PROTOBUF_SCHEMA};

/// A value for each field of [`AVRO_SCHEMA`], with one nested record.
const AVRO_RECORD: &[u8] =
    b"\x02\x02a\x04\x04\xd2\x02\x02\x02\x04\x02\x04\x00\x02\x02k\x01\x00\x06\x02\x07\x04\x02\
    \x00\x00\x02\x01\x00\x00\x00\x00\x00\x06\x02\x07\x04\x00";
/// The first message of [`PROTOBUF_SCHEMA`], with a nested one, a map, packed numbers and an `Any`.
const PROTOBUF_RECORD: &[u8] = b"\x00\x08\x07\x12\x02\x08\x01\x1a\x05\x0a\x01k\x10\x01\x22\x02\x01\x02\
    \x2a\x08\x0a\x02/A\x12\x02\x08\x02\x32\x02\x08\x05\x3a\x05\x0a\x01\x7f\x18\x02";

pub(super) fn seeds() -> Vec<Seed> {
    let with_schema = |schema: &str, record: &[u8]| [schema.as_bytes(), b"\n", record].concat();
    vec![
        seed("avro", "record", with_schema("", AVRO_RECORD)),
        seed("avro", "schema", with_schema(AVRO_SCHEMA, AVRO_RECORD)),
        seed("protobuf", "record", with_schema("", PROTOBUF_RECORD)),
        seed("protobuf", "schema", with_schema(PROTOBUF_SCHEMA, PROTOBUF_RECORD)),
    ]
}
