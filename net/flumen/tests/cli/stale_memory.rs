//! A test that reused memory does not leak. A debug build fills each buffer of the arena with a pattern.

use crate::common::Node;
use flumen_io::STALE_BYTE;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

/// Checksums and random ids can have shorter runs by chance.
fn has_pattern(bytes: &[u8]) -> bool {
    bytes.split(|byte| *byte != STALE_BYTE).any(|run| run.len() >= 5)
}

/// Returns the number of files.
fn check_files(path: &Path) -> usize {
    if path.is_dir() {
        return std::fs::read_dir(path).unwrap().map(|entry| check_files(&entry.unwrap().path())).sum();
    }
    assert!(!has_pattern(&std::fs::read(path).unwrap()), "{}", path.display());
    1
}

/// The whole response to a Fetch of version 4 for `t/0`.
fn fetch(socket: &mut TcpStream, offset: u64) -> Vec<u8> {
    let words = |words: &[i32]| words.iter().flat_map(|word| word.to_be_bytes()).collect::<Vec<u8>>();
    let header = [0, 1, 0, 4, 0, 0, 0, 1, 0, 0];
    let limits = words(&[-1, 0, 1, 1 << 20]);
    let topic = [0, 0, 0, 0, 1, 0, 1, b't'];
    let request =
        [&header[..], &limits, &topic, &words(&[1, 0]), &offset.to_be_bytes(), &words(&[300_000])].concat();
    socket.write_all(&[words(&[request.len() as i32]), request].concat()).unwrap();
    let mut length = [0; 4];
    socket.read_exact(&mut length).unwrap();
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut response).unwrap();
    response
}

#[test]
fn the_previous_contents_of_a_buffer_reach_no_file_and_no_response() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_with(directory.path(), 1, &["cache_bytes=1MiB", "segment_bytes=2MiB"]);
    node.ok(&["topic", "create", "t"]);
    let sizes = (0..8).flat_map(|odd| [10, 3_000, 15_000, 70_000, 400_000].map(|size| size + odd));
    let lines: Vec<String> = sizes.map(|size| "v".repeat(size) + "\n").collect();
    for line in &lines {
        node.produce(&["t"], line);
    }
    let mut socket = TcpStream::connect(node.kafka()).unwrap();
    for (offset, line) in (0..).zip(&lines) {
        let response = fetch(&mut socket, offset);
        assert!(response.len() > line.len() && !has_pattern(&response), "offset {offset}");
    }
    assert!(node.ok(&["consume", "t", "--from", "start", "--to-end"]) == lines.concat());
    assert!(node.terminate().0.success());
    assert!(check_files(directory.path()) > 10);
}
