//! The replicated baseline: a minimal leader forwards each request to two minimal followers, all three write
//! it durably, and the leader responds after two writes. It uses blocking calls and one thread per disk, and
//! must do nothing else.

use super::blocking::serve_durably;
use super::client::ping;
use super::testbed::{Testbed, loopback_pair, on_cpu};
use super::{REQUEST_BYTES, RESPONSE_BYTES};
use crate::error::failed;
use crate::measure::{Part, Sample, ServerUse};
use crate::sys;
use flumen_model::error::Result;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

const DISKS: usize = 3;
const MAJORITY: usize = 2;
/// The poll timeout while no disk has responded.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The part that measures the replicated baseline.
pub struct Replicated {
    name: &'static str,
    testbed: Arc<Testbed>,
    /// The files of the leader and of its two followers.
    files: [PathBuf; DISKS],
}

impl Replicated {
    /// Creates the part and its files.
    pub fn new(testbed: &Arc<Testbed>) -> Result<Replicated> {
        let file = |name| testbed.written(name);
        let files = [file("leader")?, file("follower-1")?, file("follower-2")?];
        Ok(Replicated { name: "replicated_baseline", testbed: testbed.clone(), files })
    }

    /// A second part with another name that uses the same files.
    pub fn with_name(&self, name: &'static str) -> Replicated {
        Replicated { name, testbed: self.testbed.clone(), files: self.files.clone() }
    }

    /// The leader and the client are pinned as in the other baselines. The followers share the client's CPU.
    fn measure(&self, length: Duration) -> Result<Sample> {
        let pins = self.testbed.pins;
        let bytes = self.testbed.sizes.small;
        let [own, first, second] = &self.files;
        let (leader, client) = loopback_pair()?;
        let (to_own, at_own) = UnixStream::pair().map_err(|e| failed("failed to open a socket pair", e))?;
        let (at_first, to_first) = loopback_pair()?;
        let (at_second, to_second) = loopback_pair()?;
        let disks = [OwnedFd::from(to_first), to_second.into(), to_own.into()].map(File::from);
        thread::scope(|scope| {
            let writers = [
                on_cpu(scope, pins.server, move || serve_durably(at_own, own, bytes)),
                on_cpu(scope, pins.client, move || serve_durably(at_first, first, bytes)),
                on_cpu(scope, pins.client, move || serve_durably(at_second, second, bytes)),
            ];
            let leader = on_cpu(scope, pins.server, move || {
                lead(leader, &disks).map_err(|e| failed("the baseline leader failed", e))
            });
            let client = on_cpu(scope, pins.client, move || ping(client, length));
            let sample = client.join().expect("a panic of the client ends the run");
            let mut server = leader.join().expect("a panic of the leader ends the run");
            for writer in writers {
                // Report errors in causal order: a disk's failure breaks the leader's connection, which
                // breaks the client's.
                let written = writer.join().expect("a panic of a disk's thread ends the run")?;
                server = server.map(|server| ServerUse { cpu: server.cpu + written.cpu, ..server });
            }
            Ok(Sample { server: server?, ..sample? })
        })
    }
}

impl Part for Replicated {
    fn name(&self) -> &str {
        self.name
    }

    fn about(&self) -> &str {
        "blocking leader and two followers: 256 B request, a durable 4 KiB write on each, response \
         after two of three; one in flight"
    }

    fn run(&mut self, length: Duration) -> Result<Sample> {
        self.testbed.counted(&[], || self.measure(length))
    }
}

/// Serves requests until the client disconnects. Responds once a majority of the disks has the request and
/// all earlier ones.
fn lead(mut client: TcpStream, disks: &[File; DISKS]) -> io::Result<ServerUse> {
    let mut request = [0; REQUEST_BYTES];
    // The response bytes outstanding from each disk.
    let mut owed = [0; DISKS];
    let began = Instant::now();
    let cpu = sys::thread_cpu_time()?;
    let mut acks = 0;
    loop {
        match client.read_exact(&mut request) {
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => break,
            other => other?,
        }
        for (mut disk, owed) in disks.iter().zip(&mut owed) {
            disk.write_all(&request)?;
            *owed += RESPONSE_BYTES;
        }
        wait_for_acks(disks, &mut owed, MAJORITY)?;
        client.write_all(&[0; RESPONSE_BYTES])?;
        acks += 1;
    }
    // Closing a socket with unread data resets it for the peer, so drain all responses.
    wait_for_acks(disks, &mut owed, DISKS)?;
    let cpu = sys::thread_cpu_time()?.saturating_sub(cpu);
    Ok(ServerUse { elapsed: began.elapsed(), cpu, acks, ..ServerUse::default() })
}

/// Waits until `wanted` disks have no outstanding responses.
fn wait_for_acks(disks: &[File; DISKS], owed: &mut [usize; DISKS], wanted: usize) -> io::Result<()> {
    let mut responses = [0; 64 * RESPONSE_BYTES];
    while owed.iter().filter(|owed| **owed == 0).count() < wanted {
        let ready = sys::wait_which(disks, POLL_INTERVAL)?;
        for (at, _) in ready.iter().enumerate().filter(|(_, ready)| **ready) {
            match (&disks[at]).read(&mut responses)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                bytes => owed[at] -= bytes,
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_waits_for_two_disks_but_not_the_third() {
        let (at_leader, client) = loopback_pair().unwrap();
        let pairs = [(); DISKS].map(|()| UnixStream::pair().unwrap());
        let mut disks = pairs.each_ref().map(|(disk, _)| disk.try_clone().unwrap());
        let ends = pairs.map(|(_, leader)| File::from(OwnedFd::from(leader)));
        let leading = thread::spawn(move || lead(at_leader, &ends));
        let mut response = [0; RESPONSE_BYTES];
        let mut answers_within = |time| {
            client.set_read_timeout(Some(time)).unwrap();
            (&client).read_exact(&mut response).is_ok()
        };
        let moment = Duration::from_millis(50);
        let long = Duration::from_secs(60);
        let mut written = |disk: usize| {
            disks[disk].read_exact(&mut [0; REQUEST_BYTES]).unwrap();
            disks[disk].write_all(&[0; RESPONSE_BYTES]).unwrap();
        };
        (&client).write_all(&[1; REQUEST_BYTES]).unwrap();
        written(0);
        assert!(!answers_within(moment), "one disk is no majority");
        written(1);
        assert!(answers_within(long));
        (&client).write_all(&[2; REQUEST_BYTES]).unwrap();
        written(0);
        // The third disk's late response is for the first request.
        written(2);
        assert!(!answers_within(moment), "only one disk has the second request");
        written(2);
        assert!(answers_within(long));
        written(1);
        drop(client);
        assert_eq!(leading.join().unwrap().unwrap().acks, 2);
    }
}
