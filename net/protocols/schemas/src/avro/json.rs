//! The JSON of an Avro value. A union shows only its value, and logical types are readable and exact.

use crate::Result;
use crate::output::Output;
use apache_avro::Schema;
use apache_avro::schema::NamesRef;
use apache_avro::types::Value;
use jiff::Timestamp;
use jiff::tz::Offset;
use num_bigint::BigInt;
use serde_json::json;

const NANOS_PER_MICRO: i128 = 1000;
const NANOS_PER_MILLI: i128 = 1000 * NANOS_PER_MICRO;
const NANOS_PER_DAY: i128 = 86_400_000 * NANOS_PER_MILLI;

/// The library has limited the value's nesting. The schema supplies the scale of each decimal.
pub(super) fn write(value: &Value, schema: &Schema, names: &NamesRef<'_>, out: &mut Output) -> Result<()> {
    let schema = match schema {
        Schema::Ref { name } => names.get(name).ok_or("a named type is not defined")?,
        other => other,
    };
    match (value, schema) {
        (Value::Union(index, value), Schema::Union(union)) => {
            write(value, &union.variants()[*index as usize], names, out)
        }
        (Value::Record(values), Schema::Record(record)) => {
            out.raw("{")?;
            for ((name, value), field) in values.iter().zip(&record.fields) {
                out.member(name)?;
                write(value, &field.schema, names, out)?;
            }
            out.raw("}")
        }
        (Value::Array(items), Schema::Array(array)) => {
            out.raw("[")?;
            for item in items {
                out.element()?;
                write(item, &array.items, names, out)?;
            }
            out.raw("]")
        }
        (Value::Map(entries), Schema::Map(map)) => {
            // The library's order differs from run to run.
            let mut entries = Vec::from_iter(entries);
            entries.sort_unstable_by_key(|(key, _)| *key);
            out.raw("{")?;
            for (key, value) in entries {
                out.member(key)?;
                write(value, &map.types, names, out)?;
            }
            out.raw("}")
        }
        (Value::Decimal(decimal), Schema::Decimal(schema)) => {
            out.decimal(&BigInt::from(decimal.clone()), i64::try_from(schema.scale).unwrap_or(i64::MAX))
        }
        _ => write_scalar(value, out),
    }
}

pub(super) fn write_bytes(bytes: &[u8], out: &mut Output) -> Result<()> {
    out.check_fits(2 * bytes.len())?;
    out.value(&json!({ "hex": flumen_model::HEX.encode(bytes) }))
}

fn write_scalar(value: &Value, out: &mut Output) -> Result<()> {
    match value {
        Value::Null => out.raw("null"),
        Value::Boolean(value) => out.value(value),
        Value::Int(value) => out.value(value),
        Value::Long(value) => out.value(value),
        Value::Float(value) => out.float(*value),
        Value::Double(value) => out.float(*value),
        Value::String(text) | Value::Enum(_, text) => out.value(text),
        Value::Bytes(bytes) | Value::Fixed(_, bytes) => write_bytes(bytes, out),
        Value::Uuid(uuid) => out.value(&uuid.to_string()),
        Value::BigDecimal(decimal) => {
            let (unscaled, scale) = decimal.as_bigint_and_exponent();
            out.decimal(&unscaled, scale)
        }
        Value::Duration(duration) => out.value(&json!({
            "months": u32::from(duration.months()),
            "days": u32::from(duration.days()),
            "milliseconds": u32::from(duration.millis()),
        })),
        Value::Date(days) => write_time((*days).into(), NANOS_PER_DAY, Clock::Date, out),
        Value::TimeMillis(count) => write_time((*count).into(), NANOS_PER_MILLI, Clock::TimeOfDay, out),
        Value::TimeMicros(count) => write_time(*count, NANOS_PER_MICRO, Clock::TimeOfDay, out),
        Value::TimestampMillis(count) => write_time(*count, NANOS_PER_MILLI, Clock::Utc, out),
        Value::TimestampMicros(count) => write_time(*count, NANOS_PER_MICRO, Clock::Utc, out),
        Value::TimestampNanos(count) => write_time(*count, 1, Clock::Utc, out),
        Value::LocalTimestampMillis(count) => write_time(*count, NANOS_PER_MILLI, Clock::Local, out),
        Value::LocalTimestampMicros(count) => write_time(*count, NANOS_PER_MICRO, Clock::Local, out),
        Value::LocalTimestampNanos(count) => write_time(*count, 1, Clock::Local, out),
        Value::Union(..) | Value::Record(_) | Value::Array(_) | Value::Map(_) | Value::Decimal(_) => {
            Err("a value does not match its schema".to_owned())
        }
    }
}

/// What a count of time units means.
#[derive(Clone, Copy)]
enum Clock {
    Utc,
    Local,
    Date,
    TimeOfDay,
}

/// Writes ISO 8601 text, or the count itself if it is outside the calendar.
fn write_time(count: i64, unit_nanos: i128, clock: Clock, out: &mut Output) -> Result<()> {
    let nanos = i128::from(count) * unit_nanos;
    // The calendar is that of a date and time without a zone, which includes the whole of 9999-12-31.
    let epoch = Offset::UTC.to_datetime(Timestamp::UNIX_EPOCH);
    let time =
        jiff::SignedDuration::try_from_nanos_i128(nanos).and_then(|since| epoch.checked_add(since).ok());
    match (time, clock) {
        (Some(time), Clock::Utc) => out.value(&format!("{time}Z")),
        (Some(time), Clock::Local) => out.value(&time.to_string()),
        (Some(time), Clock::Date) => out.value(&time.date().to_string()),
        (Some(time), Clock::TimeOfDay) if (0..NANOS_PER_DAY).contains(&nanos) => {
            out.value(&time.time().to_string())
        }
        _ => out.value(&count),
    }
}
