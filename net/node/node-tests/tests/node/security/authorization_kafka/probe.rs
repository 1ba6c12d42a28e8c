//! Requests of any API, each with a way to reduce its response to a few numbers.

use crate::common::kafka::KafkaClient;
use bytes::Bytes;
use flumen_kafka::client::{self, Decodable};
use flumen_kafka::{Api, Header};
use kafka_protocol::protocol::Request;
use std::fmt::Debug;

/// The outcome of a listing that omits a name.
pub const HIDDEN: i32 = -2;

/// A connection to Flumen or to Kafka.
pub trait Exchange {
    /// Sends a request frame, and returns the response without its length prefix.
    async fn exchange(&self, frame: Vec<u8>) -> Bytes;
}

impl Exchange for KafkaClient {
    async fn exchange(&self, frame: Vec<u8>) -> Bytes {
        self.send(frame).await;
        self.response().await.expect("the connection is open")
    }
}

pub async fn call<R: Request>(connection: &impl Exchange, version: i16, request: &R) -> R::Response {
    let header = header_of::<R>(version);
    client::read_response(header, connection.exchange(client::request(header, "test", request)).await)
        .unwrap()
}

fn header_of<R: Request>(version: i16) -> Header {
    Header { api: Api::of_key(R::KEY).unwrap(), version, correlation: 7 }
}

pub struct Probe {
    pub header: Header,
    /// The last frame is the request. The responses to the others are ignored.
    frames: Vec<Vec<u8>>,
    /// Decodes the response to its `Debug` text, in which fields are found at any depth.
    describe: fn(Header, Bytes) -> String,
    fields: Vec<&'static str>,
    shown: Option<&'static str>,
}

/// A probe whose outcome is the error codes of the response.
pub fn probe<R: Request<Response: Debug>>(version: i16, request: R) -> Probe {
    fn describe<A: Decodable + Debug>(header: Header, response: Bytes) -> String {
        format!("{:?}", client::read_response::<A>(header, response).unwrap())
    }
    let header = header_of::<R>(version);
    Probe {
        header,
        frames: vec![client::request(header, "test", &request)],
        describe: describe::<R::Response>,
        fields: vec!["error_code", "acknowledge_error_code", "partition_error_code"],
        shown: None,
    }
}

impl Probe {
    /// Makes another field the outcome.
    pub fn reading(self, field: &'static str) -> Probe {
        Probe { fields: vec![field], ..self }
    }

    /// Makes the outcome [`HIDDEN`] if the response has neither an error nor this name.
    pub fn showing(self, name: &'static str) -> Probe {
        Probe { shown: Some(name), ..self }
    }

    /// Sends another request first.
    pub fn after(self, first: Probe) -> Probe {
        Probe { frames: [first.frames, self.frames].concat(), ..self }
    }

    /// The distinct values of the fields other than 0, in order.
    pub async fn outcome(&self, connection: &impl Exchange) -> Vec<i32> {
        let mut response = Bytes::new();
        for frame in &self.frames {
            response = connection.exchange(frame.clone()).await;
        }
        let text = (self.describe)(self.header, response);
        let mut values = Vec::new();
        for field in &self.fields {
            for rest in text.split(&format!(" {field}: ")).skip(1) {
                values.push(rest.split([',', ' ']).next().unwrap().parse().unwrap());
            }
        }
        values.retain(|value| *value != 0);
        values.sort_unstable();
        values.dedup();
        if values.is_empty() && self.shown.is_some_and(|name| !text.contains(name)) {
            values.push(HIDDEN);
        }
        values
    }
}
