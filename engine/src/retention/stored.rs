//! The header of retention's state files: a version, the length of the body, and its checksum.

pub(super) fn with_header(version: u32, body: &[u8]) -> Vec<u8> {
    let header = [version, body.len() as u32, crc32c::crc32c(body)].map(u32::to_le_bytes);
    [header.as_flattened(), body].concat()
}

/// `None` if the file is corrupt, or has another version.
pub(super) fn body(version: u32, bytes: &[u8]) -> Option<&[u8]> {
    let (header, rest) = bytes.split_at_checked(12)?;
    let &[found, len, crc] = header.as_chunks::<4>().0 else { return None };
    let [found, len, crc] = [found, len, crc].map(u32::from_le_bytes);
    rest.get(..len as usize).filter(|body| found == version && crc32c::crc32c(body) == crc)
}
