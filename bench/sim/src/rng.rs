//! The RNG streams of a seed. Each actor has its own, so that adding or removing a client does not shift the
//! draws of the others.

pub(crate) use flumen_io::rng::Rng;

/// The stream of the actor with this salt.
///
/// The seed is mixed first, which keeps these streams apart from the simulated machine's: a cluster passes
/// it the same seed.
pub(crate) fn stream(seed: u64, salt: u64) -> Rng {
    Rng::with_salt(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ salt.wrapping_mul(0xd134_2543_de82_ef95), 0)
}
