//! The compilation of a Protobuf schema and its imports, from memory only. Options and services do not change a
//! message's bytes, so they are removed: they often name definitions that no client has registered.

use crate::limits::Budget;
use crate::registry::Source;
use crate::{Result, reason};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, FieldDescriptorProto, FileDescriptorProto,
    MessageOptions,
};
use prost_reflect::{DescriptorPool, FileDescriptor};
use std::collections::{BTreeMap, BTreeSet};

/// Clients import these without registering them. Each entry serves all imports with its prefix.
const BUILT_IN: [(&str, &str); 2] = [
    ("google/type/", include_str!("google_types.proto")),
    ("confluent/type", include_str!("confluent_types.proto")),
];
/// The memory of a pool with only `google/protobuf/*`.
const POOL_BYTES: usize = 512 << 10;
/// The memory of a compiled message, field or enum value, besides its name.
const NODE_BYTES: usize = 1024;
/// The memory of an import, besides its name.
const IMPORT_BYTES: usize = 256;
/// The library's time and memory grow with the square of a name's parts. `protoc` has similar limits.
const SCOPE_BYTES_MAX: usize = 2048;
const PACKAGE_PARTS_MAX: usize = 101;
/// The parser's memory for each byte of a dense schema.
const PARSER_BYTES_PER_BYTE: usize = 64;

/// Whether a schema is a compiled file in base64, as Python registers it. Source text has spaces or semicolons.
pub(super) fn is_descriptor(text: &str) -> bool {
    text.trim().bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
}

/// Compiles the files in their order, and returns the last.
pub(super) fn compile(files: &[Source], budget: &mut Budget) -> Result<FileDescriptor> {
    budget.charge(POOL_BYTES)?;
    let mut compiler = Compiler { pool: DescriptorPool::global(), exports: BTreeMap::new(), budget };
    for Source { name, text } in files {
        if built_in(name).is_none() && !compiler.has(name) {
            compiler.add(name, text)?;
        }
    }
    let name = &files.last().expect("the last file is the schema").name;
    compiler.pool.get_file_by_name(name).ok_or_else(|| "it has the name of a built-in file".to_owned())
}

fn built_in(import: &str) -> Option<(&'static str, &'static str)> {
    BUILT_IN.into_iter().find(|(prefix, _)| import.starts_with(prefix))
}

struct Compiler<'a> {
    pool: DescriptorPool,
    /// For each file, the other files that it imports publicly, also through further public imports.
    exports: BTreeMap<String, BTreeSet<String>>,
    budget: &'a mut Budget,
}

impl Compiler<'_> {
    fn has(&self, name: &str) -> bool {
        self.pool.get_file_by_name(name).is_some()
    }

    fn add(&mut self, name: &str, text: &str) -> Result<()> {
        let parsed = parse(name, text)?;
        // The library follows public imports wrongly, and in exponential time. So it gets only direct ones.
        let mut imports = BTreeSet::new();
        let mut exports = BTreeSet::new();
        let public = BTreeSet::from_iter(&parsed.public_dependency);
        for (index, import) in (0..).zip(&parsed.dependency) {
            let visible = self.files_of(import)?;
            if public.contains(&index) {
                exports.extend(visible.iter().cloned());
            }
            imports.extend(visible);
        }
        self.exports.insert(name.to_owned(), exports);

        let mut file = FileDescriptorProto {
            name: Some(name.to_owned()),
            dependency: Vec::from_iter(imports),
            public_dependency: Vec::new(),
            weak_dependency: Vec::new(),
            options: None,
            service: Vec::new(),
            source_code_info: None,
            ..parsed
        };
        let scope = file.package().len();
        if scope > SCOPE_BYTES_MAX || file.package().split('.').count() > PACKAGE_PARTS_MAX {
            return Err("its package name is too long".to_owned());
        }
        self.budget.charge(PACKAGE_PARTS_MAX * scope)?;
        for message in &mut file.message_type {
            strip_message(message, scope, self.budget)?;
        }
        strip_members(&mut file.extension, &mut file.enum_type, scope, self.budget)?;
        self.pool.add_file_descriptor_proto(file).map_err(reason)
    }

    /// The files whose types an import makes visible.
    fn files_of(&mut self, mut import: &str) -> Result<Vec<String>> {
        if let Some((prefix, text)) = built_in(import) {
            import = prefix;
            if !self.has(prefix) {
                self.add(prefix, text)?;
            }
        }
        // A missing import matters only if a field uses one of its types, and then the compilation fails.
        if !self.has(import) {
            return Ok(Vec::new());
        }
        let mut files = Vec::new();
        for file in self.exports.get(import).into_iter().flatten().map(String::as_str).chain([import]) {
            self.budget.charge(IMPORT_BYTES + 4 * file.len())?;
            files.push(file.to_owned());
        }
        Ok(files)
    }
}

fn parse(name: &str, text: &str) -> Result<FileDescriptorProto> {
    // That memory is freed again, so it counts for this file alone.
    Budget::for_schema().charge(text.len() * PARSER_BYTES_PER_BYTE)?;
    if is_descriptor(text) {
        let bytes = BASE64_STANDARD.decode(text.trim()).map_err(reason)?;
        return FileDescriptorProto::decode(&*bytes).map_err(reason);
    }
    let text = flumen_model::text::decode(text.as_bytes()).map_err(reason)?;
    protox_parse::parse(name, &text).map_err(|error| {
        let has_edition = text.lines().any(|line| line.starts_with("edition"));
        if has_edition { "the editions syntax is not supported".to_owned() } else { reason(error) }
    })
}

/// `scope` is the length of the enclosing name, which each compiled name repeats. The parsers have limited the
/// nesting.
fn strip_message(message: &mut DescriptorProto, scope: usize, budget: &mut Budget) -> Result<()> {
    let scope = scope + message.name().len();
    if scope > SCOPE_BYTES_MAX || message.name().contains('.') {
        return Err("a message's name is too long, or has a dot".to_owned());
    }
    budget.charge(NODE_BYTES + 2 * scope)?;
    let is_map_entry = message.options.as_ref().is_some_and(|options| {
        let names = options.uninterpreted_option.iter().flat_map(|option| &option.name);
        options.map_entry() || names.into_iter().any(|name| name.name_part == "map_entry")
    });
    message.options =
        is_map_entry.then(|| MessageOptions { map_entry: Some(true), ..MessageOptions::default() });
    if is_map_entry && !has_key_and_value(message) {
        return Err("a map entry does not have a valid key and value".to_owned());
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

/// The library panics on any other map entry.
fn has_key_and_value(entry: &DescriptorProto) -> bool {
    let [key, value] = &entry.field[..] else { return false };
    let is_scalar_key = key.type_name.is_none()
        && !matches!(
            key.r#type(),
            Type::Double | Type::Float | Type::Bytes | Type::Enum | Type::Message | Type::Group
        );
    let is_single = key.label() != Label::Repeated && value.label() != Label::Repeated;
    (key.number(), value.number()) == (1, 2) && is_scalar_key && is_single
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
