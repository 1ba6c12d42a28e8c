//! The decoder, which decides when to contact the registry.

use crate::avro::AvroSchema;
use crate::cache::{Cache, Entry, Schema};
use crate::limits::Budget;
use crate::output::Output;
use crate::protobuf::ProtobufSchema;
use crate::registry::{self, SchemaType, Sources};
use crate::{Frame, Part, Registry, RegistryError, Result, SchemaId, reason};
use serde::de::IgnoredAny;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// A failed lookup is repeated after this time, because a replica of the registry may have lagged.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// An unavailable registry gets no request for this long, so that records do not each wait for a timeout.
const PAUSE: Duration = Duration::from_secs(30);
/// Binary keys can look like millions of different ids. After a burst of failed lookups, each further one must
/// wait for this interval.
const FAILURE_INTERVAL: Duration = Duration::from_secs(1);
const FAILURE_BURST: u32 = 50;
pub(crate) const PANIC_REASON: &str = "internal error; please report it as a bug";

/// The outcome for a key or value that names a schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// The schema.
    pub schema: SchemaId,
    /// One line of JSON, or the reason why there is none.
    pub json: std::result::Result<String, String>,
}

/// Turns keys and values into JSON.
pub struct Decoder {
    registry: Box<dyn Registry>,
    cache: Cache,
    /// Why the registry is unavailable, and when to try it again.
    outage: Option<(String, Duration)>,
    /// For keys and for values: when the failed lookups so far are paid off. The two are separate, so that
    /// numeric keys cannot use up the lookups of the values.
    failures_until: [Duration; 2],
}

impl Decoder {
    /// A decoder with an empty cache.
    pub fn new(registry: Box<dyn Registry>) -> Decoder {
        Decoder { registry, cache: Cache::default(), outage: None, failures_until: [Duration::ZERO; 2] }
    }

    /// Decodes a key or value. It blocks while it looks up a new schema.
    pub fn decode(&mut self, frame: Frame<'_>) -> Decoded {
        let json = self.look_up(frame.schema, frame.part).and_then(|schema| {
            let mut output = Output::for_payload(frame.payload);
            let written = without_panic(|| match schema {
                Schema::Avro(schema) => schema.decode(frame.payload, &mut output),
                Schema::Protobuf(schema) => schema.decode(frame, &mut output),
                Schema::Json => copy_json(frame.payload, &mut output),
            });
            written.map_err(|cause| format!("failed to decode it: {cause}"))?;
            Ok(output.into_string())
        });
        Decoded { schema: frame.schema, json }
    }

    /// Whether the last request has found the registry unreachable, or its login refused.
    pub fn is_registry_unavailable(&self) -> bool {
        self.outage.is_some()
    }

    fn look_up(&mut self, id: SchemaId, part: Part) -> Result<&Schema> {
        let is_current = |entry: &Entry| entry.expires_at.is_none_or(|at| self.registry.now() < at);
        if !self.cache.get(id).is_some_and(is_current) {
            let entry = self.fetch(id, part)?;
            self.cache.insert(id, entry);
        }
        self.cache.get(id).expect("the newest entry is never evicted").schema.as_ref().map_err(String::clone)
    }

    /// The error says nothing about this schema, so it is not cached.
    fn fetch(&mut self, id: SchemaId, part: Part) -> Result<Entry> {
        let now = self.registry.now();
        if let Some((cause, until)) = &self.outage
            && now < *until
        {
            return Err(cause.clone());
        }
        self.outage = None;
        let failures_until = &mut self.failures_until[part as usize];
        if *failures_until > now + FAILURE_BURST * FAILURE_INTERVAL {
            return Err(
                "it was not looked up, because the registry has just refused many other ids".to_owned()
            );
        }

        let mut budget = Budget::for_schema();
        let cause = match registry::fetch(&mut *self.registry, id) {
            Ok(sources) => match without_panic(|| parse(&sources, &mut budget)) {
                Ok(schema) => {
                    return Ok(Entry { schema: Ok(schema), bytes: budget.used(), expires_at: None });
                }
                Err(cause) => format!("the schema is unusable: {cause}"),
            },
            Err(RegistryError::NotFound) => "the registry has no such schema".to_owned(),
            Err(RegistryError::Invalid(cause)) => format!("the schema is unusable: {cause}"),
            Err(RegistryError::Unavailable(cause)) => {
                self.outage = Some((cause.clone(), self.registry.now() + PAUSE));
                return Err(cause);
            }
        };
        *failures_until = now.max(*failures_until) + FAILURE_INTERVAL;
        Ok(Entry { schema: Err(cause), bytes: 0, expires_at: Some(self.registry.now() + RETRY_AFTER) })
    }
}

/// The libraries assume that a compiler has checked their schemas. A panic of theirs changes no state of the
/// decoder, so it is one more reason to show the raw bytes.
fn without_panic<T>(run: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err(PANIC_REASON.to_owned()))
}

fn parse(sources: &Sources, budget: &mut Budget) -> Result<Schema> {
    match sources.schema_type {
        SchemaType::Avro => AvroSchema::parse(&sources.files, budget).map(Schema::Avro),
        SchemaType::Protobuf => ProtobufSchema::parse(&sources.files, budget).map(Schema::Protobuf),
        SchemaType::Json => Ok(Schema::Json),
    }
}

/// Copies the text, because parsing and printing it would round its numbers.
fn copy_json(payload: &[u8], output: &mut Output) -> Result<()> {
    let text = str::from_utf8(payload).map_err(reason)?;
    serde_json::from_str::<IgnoredAny>(text).map_err(reason)?;
    // In valid JSON, a line break can only be white space.
    for line in text.split(['\r', '\n']) {
        output.raw(line.trim_start_matches([' ', '\t']))?;
    }
    Ok(())
}
