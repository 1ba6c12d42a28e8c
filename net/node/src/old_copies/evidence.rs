//! What a membership inquiry carries about copies of a node. Heartbeats go to one address per node, so a second
//! copy learns of the first only by asking. No I/O.

use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};
use std::time::Duration;

/// Starts an extension. It precedes the message, where earlier releases skip it: rkyv reads from the end.
const MAGIC: [u8; 12] = *b"\xFF\xFFflumen-ext";
/// The header and the payload are multiples of this, which keeps the message aligned.
const ALIGNMENT: usize = 16;

/// What the responding node knows of the sender's node id.
#[derive(Archive, Serialize, Deserialize, Debug, Default)]
pub(crate) struct Evidence {
    /// The journal positions that the responder remembers, encoded as in a heartbeat.
    pub(super) positions: Vec<u8>,
    pub(super) running: Option<RunningProcess>,
    /// The start ids of the processes that a later one has replaced.
    pub(super) superseded: Vec<u32>,
    /// The responder's own start id, if it is confirmed and is not about to stop. Only its copies use that.
    pub(super) serving: Option<u32>,
}

/// The process that exchanges heartbeats under a node id.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub(super) struct RunningProcess {
    /// The random id of the process's start.
    pub(super) start: u32,
    /// The process has certainly run this long ago, or later.
    pub(super) seen_ms_ago: u64,
}

impl Evidence {
    /// Whether a process other than the one with this start id has run within some time.
    pub(super) fn shows_other_process(&self, own_start: u32, within: Duration) -> bool {
        self.running
            .is_some_and(|one| one.start != own_start && Duration::from_millis(one.seen_ms_ago) < within)
    }
}

/// Why a copy of a node stops. It sends that with a last inquiry, because to the others it only looks offline.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopReason {
    /// The cluster has seen this directory in a later state.
    Outdated,
    /// Another process runs on a copy of this directory.
    Duplicate,
    /// The metadata has given the node id to another directory.
    Replaced,
    /// A copy of this directory has taken over while this process was frozen or cut off.
    Superseded,
    /// A majority follows metadata of another history.
    Diverged,
}

impl Evidence {
    pub(crate) fn prepend_to(&self, response: &[u8]) -> Vec<u8> {
        prepend(&rkyv::to_bytes::<Failure>(self).expect("serializing to memory cannot fail"), response)
    }

    /// The evidence in a response; `None` if an earlier release has sent it.
    pub(crate) fn of(response: &[u8]) -> Option<Evidence> {
        rkyv::from_bytes::<Evidence, Failure>(extension_of(response)?).ok()
    }
}

impl StopReason {
    pub(crate) fn prepend_to(self, request: &[u8]) -> Vec<u8> {
        prepend(&rkyv::to_bytes::<Failure>(&self).expect("serializing to memory cannot fail"), request)
    }

    /// The reason in an inquiry; `None` unless its sender stops.
    pub(crate) fn of(request: &[u8]) -> Option<StopReason> {
        rkyv::from_bytes::<StopReason, Failure>(extension_of(request)?).ok()
    }
}

/// Encodes [`MAGIC`], the extension's length, the extension, padding, and then the message.
fn prepend(extension: &[u8], message: &[u8]) -> Vec<u8> {
    let mut all = [&MAGIC[..], &(extension.len() as u32).to_le_bytes(), extension].concat();
    all.resize(all.len().next_multiple_of(ALIGNMENT), 0);
    all.extend_from_slice(message);
    all
}

/// The extension that [`prepend`] has put before a message, if there is a whole one.
fn extension_of(message: &[u8]) -> Option<&[u8]> {
    let (length, rest) = message.strip_prefix(&MAGIC)?.split_first_chunk()?;
    rest.get(..u32::from_le_bytes(*length) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_engine::metadata::Address;

    #[test]
    fn a_reader_that_knows_no_extension_gets_the_same_message() {
        let address = Address { host: "a-host-with-a-long-name".to_owned(), port: 7 };
        let plain = rkyv::to_bytes::<Failure>(&address).unwrap();
        let notice = StopReason::Replaced;
        let extended = notice.prepend_to(&plain);
        assert_eq!(rkyv::from_bytes::<Address, Failure>(&extended).unwrap(), address);
        assert_eq!((StopReason::of(&extended), StopReason::of(&plain)), (Some(notice), None));
    }

    #[test]
    fn a_cut_or_changed_extension_causes_no_panic() {
        let running = Some(RunningProcess { start: 3, seen_ms_ago: 40 });
        let whole = Evidence { positions: vec![1, 2, 3], running, ..Evidence::default() }.prepend_to(&[]);
        assert!(Evidence::of(&whole).unwrap().shows_other_process(4, Duration::from_millis(41)));
        for bit in 0..8 * whole.len() {
            let mut changed = whole.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            drop((Evidence::of(&changed), Evidence::of(&whole[..bit / 8])));
        }
    }
}
