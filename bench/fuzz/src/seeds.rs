//! The corpus seeds. The product's own encoders generate them, so they stay valid. Each is small and covers
//! something that the others do not.

mod clients;
mod files;
mod kafka;
mod logins;
mod machines;
mod native_security;
mod objects;
mod peers;
mod schemas;
pub(crate) mod transactions;

/// A seed: target name, file name and input.
pub type Seed = (&'static str, String, Vec<u8>);

/// Generates all seeds, deterministically.
pub fn all() -> Vec<Seed> {
    [
        clients::seeds(),
        native_security::seeds(),
        kafka::seeds(),
        logins::seeds(),
        schemas::seeds(),
        peers::seeds(),
        machines::seeds(),
        files::seeds(),
        objects::seeds(),
    ]
    .concat()
}

fn seed(target: &'static str, name: impl Into<String>, input: impl AsRef<[u8]>) -> Seed {
    (target, name.into(), input.as_ref().to_vec())
}
