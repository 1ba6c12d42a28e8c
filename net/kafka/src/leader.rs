//! A partition's new leader, told to whoever came to another node (KIP-951): who it is, and where. In tagged fields, which
//! clients that do not know them pass over.

use crate::writer::Writer;
use bytes::BufMut;

/// A leader's broker, its epoch, and no tags of its own.
const LEADER_BYTES: u32 = 9;

/// A partition's leader as an answer names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CurrentLeader {
    /// The broker's id.
    pub broker: i32,
    /// Its epoch: clients follow only a later one than they know.
    pub epoch: i32,
}

/// Where a broker is that an answer names as a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endpoint<'a> {
    /// The broker's id.
    pub broker: i32,
    /// Its name or address.
    pub host: &'a str,
    /// Its port.
    pub port: u16,
}

impl Writer {
    /// The tagged fields of a partition: its new leader under this tag, or none.
    pub(crate) fn leader(&mut self, tag: u32, leader: Option<CurrentLeader>) {
        let Some(CurrentLeader { broker, epoch }) = leader else { return self.no_tags() };
        [1, tag, LEADER_BYTES].into_iter().for_each(|number| self.varint(number));
        self.out.put_i32(broker);
        self.out.put_i32(epoch);
        self.no_tags();
    }

    /// The tagged fields of an answer: where the leaders are that it names.
    pub(crate) fn endpoints(&mut self, endpoints: &[Endpoint<'_>]) {
        if endpoints.is_empty() {
            return self.no_tags();
        }
        let mut field = Writer { out: Default::default(), flexible: true };
        field.endpoint_list(endpoints);
        [1, 0, field.out.len() as u32].into_iter().for_each(|number| self.varint(number));
        self.out.put_slice(&field.out);
    }

    /// The same as a field of its own.
    pub(crate) fn endpoint_list(&mut self, endpoints: &[Endpoint<'_>]) {
        self.length(endpoints.len());
        for Endpoint { broker, host, port } in endpoints {
            self.out.put_i32(*broker);
            self.text(Some(host));
            self.out.put_i32(i32::from(*port));
            // No rack.
            self.text(None);
            self.no_tags();
        }
    }
}
