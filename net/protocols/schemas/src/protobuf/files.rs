//! The compilation of a Protobuf schema and its imports, from memory only. Options and services do not change a
//! message's bytes, so they are removed: they often name definitions that no client has registered.

use crate::limits::Budget;
use crate::registry::Source;
use crate::{Result, reason};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, FieldDescriptorProto, FileDescriptorProto,
    MessageOptions,
};
use prost_reflect::{DescriptorPool, FileDescriptor};

/// Clients import these without registering them. Each entry serves all imports with its prefix.
const BUILT_IN: [(&str, &str); 2] = [
    ("google/type/", include_str!("google_types.proto")),
    ("confluent/type", include_str!("confluent_types.proto")),
];
/// The memory of a pool with only `google/protobuf/*`.
const POOL_BYTES: usize = 512 << 10;
/// The memory of a compiled message, field or enum value, besides its name.
const NODE_BYTES: usize = 1024;
/// The parser's memory for each byte of a dense schema.
const PARSER_BYTES_PER_BYTE: usize = 64;

/// Whether a schema is a compiled file in base64, as Python registers it. Source text has spaces or semicolons.
pub(super) fn is_descriptor(text: &str) -> bool {
    text.trim().bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
}

/// Compiles the files in their order, and returns the last.
pub(super) fn compile(files: &[Source], budget: &mut Budget) -> Result<FileDescriptor> {
    budget.charge(POOL_BYTES)?;
    let mut pool = DescriptorPool::global();
    for Source { name, text } in files {
        if built_in(name).is_none() && pool.get_file_by_name(name).is_none() {
            add(&mut pool, name, text, budget)?;
        }
    }
    let name = &files.last().expect("the last file is the schema").name;
    pool.get_file_by_name(name).ok_or_else(|| "it has the name of a built-in file".to_owned())
}

fn built_in(import: &str) -> Option<(&'static str, &'static str)> {
    BUILT_IN.into_iter().find(|(prefix, _)| import.starts_with(prefix))
}

fn add(pool: &mut DescriptorPool, name: &str, text: &str, budget: &mut Budget) -> Result<()> {
    // That memory is freed again, so it counts for this file alone.
    Budget::for_schema().charge(text.len() * PARSER_BYTES_PER_BYTE)?;
    let parsed = if is_descriptor(text) {
        let bytes = BASE64_STANDARD.decode(text.trim()).map_err(reason)?;
        FileDescriptorProto::decode(&*bytes).map_err(reason)?
    } else {
        protox_parse::parse(name, text.trim_start_matches('\u{feff}')).map_err(reason)?
    };

    let mut imports: Vec<String> = Vec::new();
    for import in &parsed.dependency {
        let mut import = import.as_str();
        if let Some((prefix, text)) = built_in(import) {
            import = prefix;
            if pool.get_file_by_name(prefix).is_none() {
                add(pool, prefix, text, budget)?;
            }
        }
        // A missing import matters only if a field uses one of its types, which fails below.
        if pool.get_file_by_name(import).is_some() && !imports.iter().any(|known| known == import) {
            budget.charge(NODE_BYTES + import.len())?;
            imports.push(import.to_owned());
        }
    }

    let mut file = FileDescriptorProto {
        name: Some(name.to_owned()),
        public_dependency: (0..).take(imports.len()).collect(),
        dependency: imports,
        options: None,
        service: Vec::new(),
        source_code_info: None,
        weak_dependency: Vec::new(),
        ..parsed
    };
    let scope = file.package().len();
    for message in &mut file.message_type {
        strip_message(message, scope, budget)?;
    }
    strip_members(&mut file.extension, &mut file.enum_type, scope, budget)?;
    pool.add_file_descriptor_proto(file).map_err(reason)
}

/// `scope` is the length of the enclosing name, which each compiled name repeats. The parsers have limited the
/// nesting.
fn strip_message(message: &mut DescriptorProto, scope: usize, budget: &mut Budget) -> Result<()> {
    let scope = scope + message.name().len();
    budget.charge(NODE_BYTES + 2 * scope)?;
    let is_map_entry = message.options.as_ref().is_some_and(|options| {
        let names = options.uninterpreted_option.iter().flat_map(|option| &option.name);
        options.map_entry() || names.into_iter().any(|name| name.name_part == "map_entry")
    });
    message.options =
        is_map_entry.then(|| MessageOptions { map_entry: Some(true), ..MessageOptions::default() });
    if is_map_entry && !message.field.iter().map(FieldDescriptorProto::number).eq([1, 2]) {
        return Err("a map entry does not have a key and a value".to_owned());
    }
    for range in &mut message.extension_range {
        range.options = None;
    }
    for oneof in &mut message.oneof_decl {
        budget.charge(NODE_BYTES + 2 * scope)?;
        oneof.options = None;
    }
    for nested in &mut message.nested_type {
        strip_message(nested, scope, budget)?;
    }
    strip_members(&mut message.field, &mut message.enum_type, scope, budget)?;
    strip_members(&mut message.extension, &mut [], scope, budget)
}

fn strip_members(
    fields: &mut [FieldDescriptorProto],
    enums: &mut [EnumDescriptorProto],
    scope: usize,
    budget: &mut Budget,
) -> Result<()> {
    for field in fields {
        budget.charge(NODE_BYTES + 4 * (scope + field.name().len()))?;
        // The library reads a repeated field whether or not it is packed.
        field.options = None;
    }
    for enumeration in enums {
        budget.charge(NODE_BYTES + 2 * (scope + enumeration.name().len()))?;
        enumeration.options = Some(EnumOptions { allow_alias: Some(true), ..EnumOptions::default() });
        for value in &mut enumeration.value {
            budget.charge(NODE_BYTES + 2 * (scope + value.name().len()))?;
            value.options = None;
        }
    }
    Ok(())
}
