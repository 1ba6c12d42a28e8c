//! Format-agnostic input mutation: bit flips, truncation, splicing and boundary integers.

use flumen_io::rng::Rng;

/// The maximum size of an input.
pub const INPUT_BYTES_MAX: usize = 64 * 1024;

/// Applies a few mutations to one corpus input. An empty corpus gives random bytes.
pub fn mutated(corpus: &[Vec<u8>], rng: &mut Rng) -> Vec<u8> {
    let mut input = if corpus.is_empty() || rng.one_in(50) {
        noise(rng)
    } else {
        rng.pick(corpus).expect("the corpus is not empty").clone()
    };
    // Heavily mutated inputs are rejected early, so most inputs get few mutations.
    let changes = 1 << rng.index(5);
    for _ in 0..1 + rng.index(changes) {
        change(&mut input, corpus, rng);
    }
    input.truncate(INPUT_BYTES_MAX);
    input
}

fn noise(rng: &mut Rng) -> Vec<u8> {
    let len = 1 << rng.index(9);
    (0..rng.index(len)).map(|_| rng.next_u64() as u8).collect()
}

fn change(input: &mut Vec<u8>, corpus: &[Vec<u8>], rng: &mut Rng) {
    match rng.index(10) {
        0..=1 => flip(input, rng),
        2..=5 => overwrite(input, rng),
        6 => input.truncate(rng.index(input.len() + 1)),
        7 => insert(input, rng),
        8 => remove(input, rng),
        _ => splice(input, corpus, rng),
    }
}

fn flip(input: &mut [u8], rng: &mut Rng) {
    let at = rng.index(input.len());
    if let Some(byte) = input.get_mut(at) {
        *byte ^= 1 << rng.index(8);
    }
}

/// Overwrites 1, 2, 4 or 8 bytes with an integer in either byte order.
fn overwrite(input: &mut [u8], rng: &mut Rng) {
    let width = 1 << rng.index(4);
    if input.len() < width {
        return;
    }
    // Favour the start of the input, which holds lengths and versions.
    let places = input.len() - width + 1;
    let places = if rng.one_in(2) { places.min(64) } else { places };
    let at = rng.index(places);
    let total = input.len() as u64;
    let field = &mut input[at..at + width];
    let big = rng.one_in(2);
    let old = field.iter().enumerate().fold(0, |old, (place, byte)| {
        let shift = if big { width - 1 - place } else { place };
        old | u64::from(*byte) << (8 * shift)
    });
    let new = boundary_value(old, total, rng);
    for (place, byte) in field.iter_mut().enumerate() {
        let shift = if big { width - 1 - place } else { place };
        *byte = (new >> (8 * shift)) as u8;
    }
}

fn boundary_value(old: u64, total: u64, rng: &mut Rng) -> u64 {
    match rng.index(8) {
        0 => 0,
        1 => u64::MAX,
        2 => 1 << rng.index(64),
        3 => (1 << rng.index(64)) - 1,
        4 => old.wrapping_add(1 + rng.index(16) as u64),
        5 => old.wrapping_sub(1 + rng.index(16) as u64),
        6 => total.wrapping_add(rng.index(9) as u64).wrapping_sub(4),
        _ => rng.next_u64(),
    }
}

fn insert(input: &mut Vec<u8>, rng: &mut Rng) {
    let at = rng.index(input.len() + 1);
    let len = 1 + rng.index(16);
    let fill = rng.next_u64() as u8;
    let plain = rng.one_in(2);
    let bytes: Vec<u8> = (0..len).map(|_| if plain { fill } else { rng.next_u64() as u8 }).collect();
    input.splice(at..at, bytes);
}

fn remove(input: &mut Vec<u8>, rng: &mut Rng) {
    let from = rng.index(input.len() + 1);
    let len = rng.index(16.min(input.len() - from) + 1);
    input.drain(from..from + len);
}

/// Joins a prefix of this input and a suffix of another.
fn splice(input: &mut Vec<u8>, corpus: &[Vec<u8>], rng: &mut Rng) {
    if corpus.is_empty() {
        return;
    }
    let other = rng.pick(corpus).expect("the corpus is not empty");
    let front = rng.index(input.len() + 1);
    let back = rng.index(other.len() + 1);
    input.truncate(front);
    input.extend_from_slice(&other[back..]);
}
