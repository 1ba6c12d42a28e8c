//! `flumen consume --decode`, and the hint at it for a terminal.

use flumen_cli::args::records::ConsumeArgs;
use flumen_cli::args::registry::DecodedParts;
use flumen_cli::commands::credentials;
use flumen_cli::format::{DecodedRecord, Destination};
use flumen_cli::print::{self, escape};
use flumen_client::Record;
use flumen_model::{Code, Error, Result};
use flumen_schemas::{Decoded, Decoder, Frame, Part};
use flumen_secrets::schema_registry::SchemaRegistry;
use std::collections::BTreeSet;

/// Further reasons for raw bytes appear only in the JSON format.
const NOTES_MAX: usize = 20;

/// What happens to the keys and values that name a schema.
pub(super) enum Decoding {
    /// They are printed as they are.
    Off,
    /// They are printed as they are, and the first gets a hint.
    Hint,
    On(Box<RecordDecoder>),
}

impl Decoding {
    pub(super) fn of(args: &ConsumeArgs) -> Result<Decoding> {
        let of_flags = args.registry.settings()?;
        let Some(parts) = args.decode else {
            if of_flags.is_some() {
                return Err(Error::new(
                    Code::InvalidRequest,
                    "--registry has no effect without --decode; add that",
                ));
            }
            let is_terminal = Destination::of_stdout() == Destination::Terminal;
            return Ok(if is_terminal { Decoding::Hint } else { Decoding::Off });
        };
        // The flags replace the context's registry as a whole, so that its login never reaches another server.
        let settings = of_flags.or_else(credentials::registry_of_context).ok_or_else(|| {
            let message = "--decode needs your schema registry; pass --registry URL, or save it with \
                `flumen context add NAME --server SERVERS --registry URL`";
            Error::new(Code::InvalidRequest, message)
        })?;
        let mut registry = SchemaRegistry::new(settings, "--registry-");
        registry.load_files().map_err(|error| Error::new(Code::InvalidRequest, error.message))?;
        let decoder = Decoder::new(Box::new(registry));
        Ok(Decoding::On(Box::new(RecordDecoder {
            decoder,
            parts,
            commits: args.commits(),
            noted: BTreeSet::new(),
        })))
    }

    /// Fails if the record would be committed undecoded while the registry is unavailable.
    #[inline]
    pub(super) fn decode(&mut self, record: &Record) -> Result<DecodedRecord> {
        match self {
            Decoding::On(decoder) => {
                return Ok(DecodedRecord {
                    key: decoder.decode(record, Part::Key)?,
                    value: decoder.decode(record, Part::Value)?,
                });
            }
            Decoding::Hint if seems_to_have_schema(record) => {
                print::note(
                    "note: these records seem to be Avro or Protobuf; `flumen consume --decode` prints them as JSON",
                );
                *self = Decoding::Off;
            }
            Decoding::Hint | Decoding::Off => {}
        }
        Ok(DecodedRecord::default())
    }
}

pub(super) struct RecordDecoder {
    decoder: Decoder,
    parts: DecodedParts,
    /// Printed records are committed, so no later run would decode them.
    commits: bool,
    /// The reasons that have been printed.
    noted: BTreeSet<String>,
}

impl RecordDecoder {
    fn decode(&mut self, record: &Record, part: Part) -> Result<Option<Decoded>> {
        let Some(frame) = frame(record, part).filter(|_| self.parts.includes(part)) else { return Ok(None) };
        let decoded = self.decoder.decode(frame);
        let name = if part == Part::Key { "key" } else { "value" };
        let Record { topic, partition, offset, .. } = record;
        if let Err(reason) = &decoded.json
            && self.commits
            && self.decoder.is_registry_unavailable()
        {
            let message = format!(
                "failed to decode the {name} of {topic}/{partition} {offset}: {}; it is not committed, so run \
                 the command again when the registry is available",
                escape::line(reason)
            );
            return Err(Error::new(Code::NotReady, message));
        }
        if let Err(reason) = &decoded.json
            && self.noted.len() < NOTES_MAX
            && self.noted.insert(format!("{name} {reason}"))
        {
            print::note(&format!(
                "note: the {name} of {topic}/{partition} {offset} is printed raw, as later ones may be: schema {}: {}",
                decoded.schema,
                escape::line(reason)
            ));
        }
        Ok(Some(decoded))
    }
}

fn frame(record: &Record, part: Part) -> Option<Frame<'_>> {
    let bytes = if part == Part::Key { &record.key } else { &record.value };
    let header = record.headers.iter().rfind(|header| header.key == part.header());
    Frame::of(part, bytes.as_deref()?, header.and_then(|header| header.value.as_deref()))
}

/// Keys and values of eight bytes are more likely numbers.
fn seems_to_have_schema(record: &Record) -> bool {
    [(Part::Key, &record.key), (Part::Value, &record.value)].into_iter().any(|(part, bytes)| {
        bytes.as_ref().is_some_and(|bytes| bytes.len() != 8) && frame(record, part).is_some()
    })
}
