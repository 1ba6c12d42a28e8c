//! The JSON of a Protobuf message: Protobuf's own mapping, with the fields' names as the schema has them and with
//! default values. The library's serializer is used only for leaves, because it follows nested `Any` messages
//! without a limit, and fails on one of an unknown type.

use super::size;
use crate::limits::{Budget, deeper};
use crate::output::Output;
use crate::{Result, reason};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use num_bigint::BigInt;
use prost_reflect::{DynamicMessage, Kind, MapKey, MessageDescriptor, ReflectMessage, Value};

/// The well-known types that have a JSON form of their own, and cannot contain an `Any`.
const SPECIAL: [&str; 15] = [
    "Timestamp",
    "Duration",
    "FieldMask",
    "Struct",
    "Value",
    "ListValue",
    "BoolValue",
    "BytesValue",
    "DoubleValue",
    "FloatValue",
    "Int32Value",
    "Int64Value",
    "StringValue",
    "UInt32Value",
    "UInt64Value",
];

pub(super) struct Writer<'a> {
    pub(super) out: &'a mut Output,
    pub(super) budget: Budget,
}

impl Writer<'_> {
    pub(super) fn write_encoded(&mut self, descriptor: MessageDescriptor, bytes: &[u8]) -> Result<()> {
        let message = if bytes.len() <= size::UNCHECKED_BYTES_MAX {
            DynamicMessage::decode(descriptor, bytes).map_err(reason)?
        } else {
            self.decode(descriptor, bytes, 0)?
        };
        self.message(&message, 0)
    }

    fn decode(
        &mut self,
        descriptor: MessageDescriptor,
        bytes: &[u8],
        depth: usize,
    ) -> Result<DynamicMessage> {
        size::charge(&descriptor, bytes, depth, &mut self.budget)?;
        DynamicMessage::decode(descriptor, bytes).map_err(reason)
    }

    fn message(&mut self, message: &DynamicMessage, depth: usize) -> Result<()> {
        let depth = deeper(depth)?;
        let descriptor = message.descriptor();
        // The library would turn a wrapped infinity into null.
        if matches!(descriptor.full_name(), "google.protobuf.FloatValue" | "google.protobuf.DoubleValue")
            && let Some(field) = descriptor.get_field(1)
        {
            return self.value(&message.get_field(&field), &field.kind(), depth);
        }
        if let Some(json) = special_form(message) {
            return self.out.raw(&json);
        }
        if let Some((unscaled, scale)) = decimal(message) {
            return self.out.decimal(&unscaled, scale.into());
        }

        self.out.raw("{")?;
        if descriptor.full_name() != "google.protobuf.Any" || !self.any(message, depth)? {
            self.fields(message, depth)?;
        }
        self.out.raw("}")
    }

    fn fields(&mut self, message: &DynamicMessage, depth: usize) -> Result<()> {
        for field in message.descriptor().fields() {
            // A field without presence cannot tell its default from no value, and an amount of 0 must show.
            if field.supports_presence() && !message.has_field(&field) {
                // Skipping costs time too, which no output would limit.
                self.budget.charge(1)?;
                continue;
            }
            self.out.member(field.name())?;
            self.value(&message.get_field(&field), &field.kind(), depth)?;
        }
        for (extension, value) in message.extensions() {
            self.out.member(extension.json_name())?;
            self.value(value, &extension.kind(), depth)?;
        }
        Ok(())
    }

    /// Writes the members of an `Any`. Returns false, and writes nothing, if the schema lacks its type.
    fn any(&mut self, any: &DynamicMessage, depth: usize) -> Result<bool> {
        let (url, bytes) = (any.get_field_by_number(1), any.get_field_by_number(2));
        let (Some(Value::String(url)), Some(Value::Bytes(bytes))) = (url.as_deref(), bytes.as_deref()) else {
            return Ok(false);
        };
        let name = url.rsplit('/').next().unwrap_or_default();
        let Some(descriptor) = any.descriptor().parent_pool().get_message_by_name(name) else {
            return Ok(false);
        };
        let is_wrapped = name == "google.protobuf.Any" || is_special(&descriptor);
        let inner = self.decode(descriptor, bytes, depth)?;

        self.out.member("@type")?;
        self.out.value(url)?;
        if is_wrapped {
            self.out.member("value")?;
            self.message(&inner, depth)?;
        } else {
            self.fields(&inner, depth)?;
        }
        Ok(true)
    }

    fn value(&mut self, value: &Value, kind: &Kind, depth: usize) -> Result<()> {
        match value {
            Value::Bool(value) => self.out.value(value),
            Value::I32(value) => self.out.value(value),
            Value::U32(value) => self.out.value(value),
            // JavaScript and jq would round them as numbers.
            Value::I64(value) => self.out.string(&value.to_string()),
            Value::U64(value) => self.out.string(&value.to_string()),
            Value::F32(value) => self.out.float(*value),
            Value::F64(value) => self.out.float(*value),
            Value::String(text) => self.out.string(text),
            Value::Bytes(bytes) => {
                self.out.check_fits(bytes.len())?;
                self.out.value(&BASE64_STANDARD.encode(bytes))
            }
            Value::EnumNumber(number) => match kind.as_enum().and_then(|names| names.get_value(*number)) {
                Some(known) => self.out.string(known.name()),
                None => self.out.value(number),
            },
            Value::Message(message) => self.message(message, depth),
            Value::List(items) => {
                self.out.raw("[")?;
                for item in items {
                    self.out.element()?;
                    self.value(item, kind, depth)?;
                }
                self.out.raw("]")
            }
            Value::Map(entries) => {
                let entry = kind.as_message().ok_or("a map has no entry type")?;
                let kind = entry.map_entry_value_field().kind();
                // The library's order differs from run to run.
                let mut entries = Vec::from_iter(entries);
                entries.sort_unstable_by_key(|(key, _)| *key);
                self.out.raw("{")?;
                for (key, value) in entries {
                    self.out.member(&key_text(key))?;
                    self.value(value, &kind, depth)?;
                }
                self.out.raw("}")
            }
        }
    }
}

fn is_special(descriptor: &MessageDescriptor) -> bool {
    descriptor.full_name().strip_prefix("google.protobuf.").is_some_and(|name| SPECIAL.contains(&name))
}

/// `None` also for a value that has no such form, such as a timestamp after the year 9999.
fn special_form(message: &DynamicMessage) -> Option<String> {
    is_special(&message.descriptor()).then(|| serde_json::to_string(message).ok()).flatten()
}

/// The unscaled value and the scale of Confluent's decimal type.
fn decimal(message: &DynamicMessage) -> Option<(BigInt, i32)> {
    if message.descriptor().full_name() != "confluent.type.Decimal" {
        return None;
    }
    let unscaled = BigInt::from_signed_bytes_be(message.get_field_by_number(1)?.as_bytes()?);
    Some((unscaled, message.get_field_by_number(3)?.as_i32()?))
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(key) => key.to_string(),
        MapKey::I32(key) => key.to_string(),
        MapKey::I64(key) => key.to_string(),
        MapKey::U32(key) => key.to_string(),
        MapKey::U64(key) => key.to_string(),
        MapKey::String(key) => key.clone(),
    }
}
