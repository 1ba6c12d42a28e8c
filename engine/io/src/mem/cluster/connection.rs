//! The script's handle to one connection, for the faults of a firewall or a proxy.

use crate::mem::pipe::{Hold, PipeHandle};

/// One direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the side that has connected.
    ToServer,
    /// From the side that has accepted.
    ToClient,
}

/// A connection between two machines. Its methods do nothing once both ends have closed it.
#[derive(Clone, Debug)]
pub struct MemConnection {
    pub(super) up: PipeHandle,
    pub(super) down: PipeHandle,
}

impl MemConnection {
    /// The first 16 bytes that the client has sent, or fewer.
    pub fn head(&self) -> Vec<u8> {
        self.up.head()
    }

    /// Resets the connection, and drops the data in flight.
    pub fn reset(&self) {
        self.up.reset();
        self.down.reset();
    }

    /// Delivers nothing in one direction, not even a reset, until [`MemConnection::resume`].
    pub fn stall(&self, direction: Direction) {
        match direction {
            Direction::ToServer => self.up.hold(Hold::Connection),
            Direction::ToClient => self.down.hold(Hold::Connection),
        }
    }

    /// Ends the stalls. The data that they have held arrives.
    pub fn resume(&self) {
        self.up.release(Hold::Connection);
        self.down.release(Hold::Connection);
    }
}
