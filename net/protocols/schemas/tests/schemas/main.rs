//! Tests of the decoder against a registry in memory. Their stacks are much smaller than those of the console
//! and the command line.

#![allow(unreachable_pub, clippy::unwrap_used)]
#![allow(clippy::disallowed_types, reason = "a test shares its registry with the decoder")]

mod avro;
mod lookups;
mod protobuf;

use flumen_schemas::{Decoder, Frame, Part, Registry, RegistryError};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

#[derive(Default)]
struct State {
    responses: BTreeMap<String, String>,
    requests: Vec<String>,
    is_down: bool,
    now: Duration,
}

struct Mock(Arc<Mutex<State>>);

impl Registry for Mock {
    fn get(&mut self, path: &str) -> Result<Vec<u8>, RegistryError> {
        let mut state = self.0.lock().unwrap();
        state.requests.push(path.to_owned());
        if state.is_down {
            return Err(RegistryError::Unavailable("it is down".to_owned()));
        }
        state.responses.get(path).map(|body| body.clone().into_bytes()).ok_or(RegistryError::NotFound)
    }

    fn now(&self) -> Duration {
        self.0.lock().unwrap().now
    }
}

struct Site {
    state: Arc<Mutex<State>>,
    decoder: Decoder,
}

fn response(schema_type: &str, schema: &str, references: &[&str]) -> Value {
    let references = references.iter().map(|name| json!({ "name": name, "subject": name, "version": 1 }));
    json!({ "schemaType": schema_type, "schema": schema, "references": Vec::from_iter(references) })
}

impl Site {
    fn new() -> Site {
        let state = Arc::<Mutex<State>>::default();
        Site { decoder: Decoder::new(Box::new(Mock(state.clone()))), state }
    }

    /// A site whose schema 1 is this one.
    fn with(schema_type: &str, schema: &str, references: &[&str]) -> Site {
        let site = Site::new();
        site.respond("/schemas/ids/1", &response(schema_type, schema, references));
        site
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn respond(&self, path: &str, body: &Value) {
        self.state().responses.insert(path.to_owned(), body.to_string());
    }

    fn add_reference(&self, subject: &str, schema: &str, references: &[&str]) {
        let path = format!("/subjects/{}/versions/1?deleted=true", subject.replace('/', "%2F"));
        self.respond(&path, &response("AVRO", schema, references));
    }

    fn decode_with(&mut self, part: Part, id: u32, payload: &[u8]) -> Result<String, String> {
        let bytes = [&[0][..], &id.to_be_bytes(), payload].concat();
        self.decoder.decode(Frame::of(part, &bytes, None).unwrap()).json
    }

    fn decode(&mut self, payload: &[u8]) -> Result<String, String> {
        self.decode_with(Part::Value, 1, payload)
    }

    #[track_caller]
    fn assert_refuses(&mut self, payload: &[u8], reason: &str) {
        let error = self.decode(payload).map(|json| json.len()).unwrap_err();
        assert!(error.contains(reason) && error.len() < 500, "{error}");
    }
}

fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

fn zigzag(number: i64) -> Vec<u8> {
    varint(((number << 1) ^ (number >> 63)) as u64)
}
