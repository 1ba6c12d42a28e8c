//! Avro schemas and records.

mod json;
mod lenient;

use crate::limits::{Budget, DEPTH_MAX, RECORD_MEMORY_MAX};
use crate::output::Output;
use crate::registry::Source;
use crate::{Result, reason};
use apache_avro::Schema;
use apache_avro::error::Details;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{NamesRef, ResolvedSchema};
use serde_json::json;
use std::sync::Once;

/// The name of the record whose fields are a schema's references and the schema itself.
const BUNDLE: &str = "flumen_schema_with_references";

struct Reader<'a> {
    schema: &'a Schema,
    names: NamesRef<'a>,
    datums: GenericDatumReader<'a>,
}

self_cell::self_cell! {
    struct Bundle {
        owner: Schema,
        #[covariant]
        dependent: Reader,
    }
}

pub(crate) struct AvroSchema(Bundle);

impl AvroSchema {
    /// Parses the files as the fields of one record. With a list of schemas, the library would recurse from each
    /// into the next, without a limit.
    pub(crate) fn parse(files: &[Source], budget: &mut Budget) -> Result<AvroSchema> {
        configure_library();
        let mut simplifier = lenient::Simplifier::new(budget);
        let mut fields = Vec::new();
        for (index, file) in files.iter().enumerate() {
            let schema = serde_json::from_str(&file.text).map_err(reason)?;
            fields.push(
                json!({ "name": format!("file{index}"), "type": simplifier.simplify(&schema, "", 1)? }),
            );
        }
        let bundle =
            Schema::parse(json!({ "type": "record", "name": BUNDLE, "fields": fields })).map_err(explain)?;
        Bundle::try_new(bundle, reader_of).map(AvroSchema)
    }

    pub(crate) fn decode(&self, mut payload: &[u8], output: &mut Output) -> Result<()> {
        let Reader { schema, names, datums } = self.0.borrow_dependent();
        // Confluent's serializers write such a value without Avro's length.
        if matches!(schema, Schema::Bytes) {
            return json::write_bytes(payload, output);
        }
        let value = datums.read_value(&mut payload).map_err(explain)?;
        // Bytes that merely look framed would otherwise often pass for a record.
        if !payload.is_empty() {
            return Err("it has more bytes than its schema describes".to_owned());
        }
        json::write(&value, schema, names, output)
    }
}

fn reader_of(bundle: &Schema) -> Result<Reader<'_>> {
    let Schema::Record(record) = bundle else { unreachable!("the bundle is a record") };
    let schema = &record.fields.last().expect("the last file is the schema").schema;
    let resolved = ResolvedSchema::new(bundle).map_err(reason)?;
    let names = resolved.get_names().clone();
    let datums =
        GenericDatumReader::builder(schema).resolved_writer_schemata(resolved).build().map_err(reason)?;
    Ok(Reader { schema, names, datums })
}

/// The library's own texts for these errors mislead, or advise calling a function.
fn explain(error: apache_avro::Error) -> String {
    match error.details() {
        Details::MemoryAllocation { .. } => format!(
            "a length in it is wrong, or it needs more than {} MiB of memory",
            RECORD_MEMORY_MAX >> 20
        ),
        Details::DecodeRecursionLimit { .. } => {
            format!("the record is nested more than {DEPTH_MAX} levels deep")
        }
        Details::ParsePrimitive(name) => format!("neither it nor a reference defines the type {name:.100}"),
        _ => reason(error),
    }
}

/// The library's limits and rules for names are global.
fn configure_library() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // It does not count the box of a union's value, which can double the memory.
        apache_avro::util::max_allocation_bytes(RECORD_MEMORY_MAX / 2);
        apache_avro::util::max_decode_recursion_depth(DEPTH_MAX);
        lenient::accept_all_names();
    });
}
