//! The example program of `docs/reference/clients.md`.
#![allow(clippy::print_stdout)]

use flumen_client::{GroupSettings, ProducerSettings, Settings, blocking::Client};

pub(crate) fn main() -> flumen_client::model::Result<()> {
    let server = std::env::var("FLUMEN_SERVER").unwrap_or("127.0.0.1:9644".into());
    let client = Client::new(&server, Settings::default());
    client.ping()?;
    client.producer(ProducerSettings::default())?.send_and_wait("orders", 0, None, Some(b"from Rust"))?;
    let mut member = client.consumer_group("shipping", &["orders"], GroupSettings::default())?;
    println!("{:?}", member.next(None)?);
    member.commit()
}
