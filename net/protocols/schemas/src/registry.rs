//! The requests to a registry for a schema and its references.

use crate::SchemaId;
use crate::limits::{REFERENCE_DEPTH_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;

/// No further reference of a schema is requested after this time.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(10);
/// The characters that are escaped in a subject, which can have slashes.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// A schema registry.
pub trait Registry: Send {
    /// The body of a successful GET. The path begins with a slash. It must bound its time and the body's size.
    fn get(&mut self, path: &str) -> Result<Vec<u8>, RegistryError>;

    /// The time on a monotonic clock.
    fn now(&self) -> Duration;
}

/// Why a lookup has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistryError {
    /// The registry has no such schema.
    NotFound,
    /// This schema is unusable, and others may be fine.
    Invalid(String),
    /// Any lookup would fail, as when the registry is down or refuses the login.
    Unavailable(String),
}

/// The format of a schema.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum SchemaType {
    Avro,
    Protobuf,
    Json,
}

/// The text of a schema, or of one that it refers to.
pub(crate) struct Source {
    /// The name by which it is imported.
    pub(crate) name: String,
    pub(crate) text: String,
}

/// A schema with everything that it refers to.
pub(crate) struct Sources {
    pub(crate) schema_type: SchemaType,
    /// Each follows those that it refers to, so the last is the schema itself.
    pub(crate) files: Vec<Source>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    schema: String,
    schema_type: Option<SchemaType>,
    references: Option<Vec<Reference>>,
}

#[derive(Clone, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

/// Requests a schema and its references.
pub(crate) fn fetch(registry: &mut dyn Registry, id: SchemaId) -> Result<Sources, RegistryError> {
    let deadline = registry.now() + LOOKUP_TIME_MAX;
    let mut lookup = Lookup {
        registry,
        deadline,
        bytes: 0,
        ancestors: Vec::new(),
        seen: BTreeSet::new(),
        files: Vec::new(),
    };
    let response = lookup.get(&match id {
        SchemaId::Number(number) => format!("/schemas/ids/{number}"),
        SchemaId::Guid(guid) => format!("/schemas/guids/{guid}"),
    })?;
    let schema_type = response.schema_type.unwrap_or(SchemaType::Avro);
    // JSON is readable without its schema.
    if schema_type != SchemaType::Json {
        lookup.add(format!("schema-{id}"), response)?;
    }
    Ok(Sources { schema_type, files: lookup.files })
}

/// A depth-first walk over the references.
struct Lookup<'a> {
    registry: &'a mut dyn Registry,
    deadline: Duration,
    bytes: usize,
    /// The references that lead to the current one.
    ancestors: Vec<Reference>,
    seen: BTreeSet<Reference>,
    files: Vec<Source>,
}

impl Lookup<'_> {
    fn get(&mut self, path: &str) -> Result<Response, RegistryError> {
        if self.registry.now() > self.deadline {
            let seconds = LOOKUP_TIME_MAX.as_secs();
            return Err(RegistryError::Unavailable(format!(
                "the registry takes over {seconds} s for the references"
            )));
        }
        let body = self.registry.get(path)?;
        self.bytes += body.len();
        if self.bytes > SCHEMA_BYTES_MAX {
            return Err(invalid(format!(
                "with its references, it has more than {} MiB",
                SCHEMA_BYTES_MAX >> 20
            )));
        }
        // The parser's message could quote the body, and a proxy's error page can repeat the login.
        serde_json::from_slice(&body).map_err(|_| {
            invalid("the response is no schema of a known type; check the registry's URL".to_owned())
        })
    }

    /// Adds a schema after its references.
    fn add(&mut self, name: String, response: Response) -> Result<(), RegistryError> {
        for reference in response.references.unwrap_or_default() {
            if self.ancestors.contains(&reference) {
                return Err(invalid(format!("its reference {:.100} refers to itself", reference.name)));
            }
            if !self.seen.insert(reference.clone()) {
                continue;
            }
            if self.seen.len() > REFERENCES_MAX || self.ancestors.len() == REFERENCE_DEPTH_MAX {
                return Err(invalid(format!(
                    "it has more than {REFERENCES_MAX} references, or they are over {REFERENCE_DEPTH_MAX} deep"
                )));
            }
            let referenced = self.get_reference(&reference)?;
            self.ancestors.push(reference.clone());
            self.add(reference.name, referenced)?;
            self.ancestors.pop();
        }
        self.files.push(Source { name, text: response.schema });
        Ok(())
    }

    fn get_reference(
        &mut self,
        Reference { subject, version, .. }: &Reference,
    ) -> Result<Response, RegistryError> {
        let missing =
            || invalid(format!("the registry lacks its reference {subject:.100}, version {version}"));
        // A URL would take these for a relative path.
        if matches!(subject.as_str(), "" | "." | "..") {
            return Err(missing());
        }
        // Old records still need a version that has been soft-deleted.
        let path =
            format!("/subjects/{}/versions/{version}?deleted=true", utf8_percent_encode(subject, ESCAPED));
        self.get(&path).map_err(|error| if error == RegistryError::NotFound { missing() } else { error })
    }
}

fn invalid(reason: String) -> RegistryError {
    RegistryError::Invalid(reason)
}
