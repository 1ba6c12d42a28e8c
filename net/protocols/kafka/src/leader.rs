//! Leader hints for clients that contacted the wrong broker (KIP-951): the leader's id, epoch and endpoint.
//! They are tagged fields, which older clients skip.

use crate::writer::Writer;
use bytes::BufMut;

/// The size of a leader hint: broker id, epoch and an empty tag list.
const LEADER_BYTES: u32 = 9;

/// A partition's leader in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CurrentLeader {
    /// The broker id.
    pub broker: i32,
    /// The leader epoch. Clients follow the hint only if it is newer than theirs.
    pub epoch: i32,
}

/// The address of a broker that a response names as a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endpoint<'a> {
    /// The broker id.
    pub broker: i32,
    /// The host name or IP address.
    pub host: &'a str,
    /// The port.
    pub port: u16,
    /// The rack, as in Metadata. Java's client takes a broker with another rack for a second broker.
    pub rack: Option<&'a str>,
}

impl Writer {
    /// Writes a partition's tagged fields: the leader hint under `tag`, if there is one.
    #[inline]
    pub(crate) fn leader(&mut self, tag: u32, leader: Option<CurrentLeader>) {
        let Some(CurrentLeader { broker, epoch }) = leader else { return self.no_tags() };
        [1, tag, LEADER_BYTES].into_iter().for_each(|number| self.varint(number));
        self.out.put_i32(broker);
        self.out.put_i32(epoch);
        self.no_tags();
    }

    /// Writes a response's tagged fields: the endpoints of the leaders that it names.
    #[inline]
    pub(crate) fn endpoints(&mut self, endpoints: &[Endpoint<'_>]) {
        if endpoints.is_empty() {
            return self.no_tags();
        }
        let mut field = Writer { out: Default::default(), flexible: true };
        field.endpoint_list(endpoints);
        [1, 0, field.out.len() as u32].into_iter().for_each(|number| self.varint(number));
        self.out.put_slice(&field.out);
    }

    /// Writes the endpoints as a regular field.
    pub(crate) fn endpoint_list(&mut self, endpoints: &[Endpoint<'_>]) {
        self.length(endpoints.len());
        for Endpoint { broker, host, port, rack } in endpoints {
            self.out.put_i32(*broker);
            self.text(Some(host));
            self.out.put_i32(i32::from(*port));
            self.text(*rack);
            self.no_tags();
        }
    }
}
