//! The reduction of an Avro schema to the parts that describe its bytes. Registries accept mistyped defaults and
//! hyphens in names, which the library rejects and a decoder does not need.

use crate::Result;
use crate::limits::Budget;
use apache_avro::AvroResult;
use apache_avro::validator::{
    self, EnumSymbolNameValidator, RecordFieldNameValidator, SchemaNameValidator, SchemaNamespaceValidator,
};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The memory of a parsed type, field or symbol, besides its name.
const NODE_BYTES: usize = 512;

pub(super) struct Simplifier<'a> {
    budget: &'a mut Budget,
    /// The named types so far, each with the text of its definition.
    defined: BTreeMap<String, String>,
}

impl<'a> Simplifier<'a> {
    pub(super) fn new(budget: &'a mut Budget) -> Simplifier<'a> {
        Simplifier { budget, defined: BTreeMap::new() }
    }

    /// The JSON parser has limited the nesting. `copies` counts the records around this type, because the
    /// library keeps a copy of each record with all that it contains.
    pub(super) fn simplify(&mut self, schema: &Value, namespace: &str, copies: usize) -> Result<Value> {
        self.charge(namespace.len() + schema.as_str().map_or(0, str::len), copies)?;
        let object = match schema {
            Value::Array(variants) => {
                return variants.iter().map(|variant| self.simplify(variant, namespace, copies)).collect();
            }
            Value::Object(object) => object,
            name => return Ok(name.clone()),
        };
        let kind = object.get("type").ok_or("a type lacks the key \"type\"")?;
        let mut simple = match kind.as_str() {
            Some("record" | "error" | "enum" | "fixed") => {
                return self.define(schema, object, namespace, copies);
            }
            Some("array") => json!({ "items": self.simplify(&schema["items"], namespace, copies)? }),
            Some("map") => json!({ "values": self.simplify(&schema["values"], namespace, copies)? }),
            Some(name) => {
                self.charge(name.len(), copies)?;
                json!({})
            }
            None => return self.simplify(kind, namespace, copies),
        };
        simple["type"] = kind.clone();
        copy_logical_type(schema, &mut simple);
        Ok(simple)
    }

    /// Simplifies a named type, and gives it its full name.
    fn define(
        &mut self,
        schema: &Value,
        object: &Map<String, Value>,
        outer: &str,
        copies: usize,
    ) -> Result<Value> {
        let name = object.get("name").and_then(Value::as_str).ok_or("a named type lacks its name")?;
        let (namespace, name) =
            name.rsplit_once('.').unwrap_or((schema["namespace"].as_str().unwrap_or(outer), name));
        // A leading dot stands for the empty namespace.
        let full_name = format!("{namespace}.{name}");
        self.charge(full_name.len(), copies)?;

        // Two references may both have a copy of a common type.
        let definition = schema.to_string();
        self.budget.charge(definition.len())?;
        match self.defined.insert(full_name.clone(), definition.clone()) {
            Some(earlier) if earlier == definition => return Ok(full_name.into()),
            Some(_) => return Err(format!("it has two different types named {name:.100}")),
            None => {}
        }

        let mut simple = json!({ "type": schema["type"], "name": full_name });
        match schema["type"].as_str() {
            Some("enum") => {
                let symbols = schema["symbols"].as_array().ok_or("an enum lacks its symbols")?;
                self.charge(definition.len() + 64 * symbols.len(), copies)?;
                simple["symbols"] = symbols.clone().into();
            }
            Some("fixed") => {
                simple["size"] = schema["size"].as_u64().ok_or("a fixed type lacks its size")?.into();
                copy_logical_type(schema, &mut simple);
            }
            _ => {
                let mut fields = Vec::new();
                for field in schema["fields"].as_array().ok_or("a record lacks its fields")? {
                    let name = field["name"].as_str().ok_or("a field lacks its name")?;
                    self.charge(2 * name.len(), copies + 1)?;
                    fields.push(json!({ "name": name, "type": self.simplify(&field["type"], namespace, copies + 1)? }));
                }
                simple["type"] = "record".into();
                simple["fields"] = fields.into();
            }
        }
        Ok(simple)
    }

    fn charge(&mut self, name_bytes: usize, copies: usize) -> Result<()> {
        self.budget.charge((NODE_BYTES + name_bytes).saturating_mul(copies))
    }
}

fn copy_logical_type(schema: &Value, simple: &mut Value) {
    let Some(logical_type) = schema["logicalType"].as_str().filter(|name| name.len() < 64) else { return };
    // The text of a UUID is readable as it is, and the library would refuse a record with a malformed one.
    if logical_type == "uuid" && schema["type"] == "string" {
        return;
    }
    for key in ["precision", "scale"] {
        if schema[key].is_null() || logical_type != "decimal" {
            continue;
        }
        // A guess at the scale would print a wrong number, so the bytes are shown instead.
        let Some(number) = whole_number(&schema[key]) else { return };
        simple[key] = number.into();
    }
    simple["logicalType"] = logical_type.into();
}

/// Some tools write 2 as "2" or 2.0.
fn whole_number(value: &Value) -> Option<u32> {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    text.trim_end_matches(".0").parse().ok()
}

struct AnyName;

impl SchemaNameValidator for AnyName {
    /// Returns where the name begins, after its namespace.
    fn validate(&self, name: &str) -> AvroResult<usize> {
        Ok(name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

/// Call it once, before the library parses any schema.
pub(super) fn accept_all_names() {
    let results = [
        validator::set_schema_name_validator(Box::new(AnyName)).is_ok(),
        validator::set_schema_namespace_validator(Box::new(AnyName)).is_ok(),
        validator::set_enum_symbol_name_validator(Box::new(AnyName)).is_ok(),
        validator::set_record_field_name_validator(Box::new(AnyName)).is_ok(),
    ];
    assert_eq!(results, [true; 4], "the library has not chosen its rules yet");
}
