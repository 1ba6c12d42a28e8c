//! Fuzz targets. An input has a schema, a line feed and a record. An empty schema stands for the sample, so that
//! many mutations reach the record.
#![doc(hidden)]

use crate::decoder::PANIC_REASON;
use crate::limits::OUTPUT_BYTES_MAX;
use crate::{Decoder, Frame, Part, Registry, RegistryError};
use serde::de::IgnoredAny;
use serde_json::json;
use std::time::Duration;

/// A recursive schema with most kinds of types.
pub const AVRO_SCHEMA: &str = concat!(
    r#"{"type":"record","name":"a.A","fields":[{"name":"id","type":"long"},{"name":"text","type":"string"},"#,
    r#"{"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},"#,
    r#"{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},"#,
    r#"{"name":"kind","type":{"type":"enum","name":"K","symbols":["X","Y"]}},"#,
    r#"{"name":"list","type":{"type":"array","items":"int"}},{"name":"map","type":{"type":"map","values":"boolean"}},"#,
    r#"{"name":"big","type":{"type":"bytes","logicalType":"big-decimal"}},{"name":"next","type":["null","A"]}]}"#,
);

/// A recursive schema with most kinds of fields.
pub const PROTOBUF_SCHEMA: &str = concat!(
    r#"syntax="proto3"; import "google/protobuf/any.proto"; import "google/protobuf/timestamp.proto"; "#,
    r#"import "confluent/type/decimal.proto"; enum E { X=0; Y=1; } message A { int64 id=1; A next=2; "#,
    "map<string,E> map=3; repeated sint32 list=4; google.protobuf.Any any=5; google.protobuf.Timestamp at=6; ",
    "confluent.type.Decimal price=7; oneof o { bytes b=8; float f=9; } message B { string s=1; } }",
);

/// A registry that gives one response to every request.
struct OneSchema(Vec<u8>);

impl Registry for OneSchema {
    fn get(&mut self, _: &str) -> Result<Vec<u8>, RegistryError> {
        Ok(self.0.clone())
    }

    fn now(&self) -> Duration {
        Duration::ZERO
    }
}

/// Decodes an Avro record.
pub fn avro(input: &[u8]) {
    decode("AVRO", AVRO_SCHEMA, input);
}

/// Decodes a Protobuf record.
pub fn protobuf(input: &[u8]) {
    decode("PROTOBUF", PROTOBUF_SCHEMA, input);
}

fn decode(schema_type: &str, sample: &str, input: &[u8]) {
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    let schema = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let schema = if schema.is_empty() { sample } else { &schema };
    let response = json!({ "schemaType": schema_type, "schema": schema }).to_string();
    let value = [&[0, 0, 0, 0, 1], parts.next().unwrap_or_default()].concat();
    let frame = Frame::of(Part::Value, &value, None).expect("it has the prefix");

    match Decoder::new(Box::new(OneSchema(response.into()))).decode(frame).json {
        Ok(json) => {
            assert!(json.len() <= OUTPUT_BYTES_MAX && !json.contains('\n'));
            serde_json::from_str::<IgnoredAny>(&json).expect("the output is JSON");
        }
        Err(reason) => assert!(!reason.ends_with(PANIC_REASON), "a library has panicked"),
    }
}
