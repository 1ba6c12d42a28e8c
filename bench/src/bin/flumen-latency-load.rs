//! The Rust load of `bench/peers/measure latency`, which describes its arguments and output.
#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)]

use flumen_client::blocking::Client;
use std::error::Error;
use std::time::{Duration, Instant};

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [servers, topic] = &arguments[..] else {
        return Err("usage: flumen-latency-load SERVERS TOPIC".into());
    };
    let mut producer =
        Client::with_bootstrap_servers(servers.parse()?, Default::default()).producer(Default::default())?;
    for line in std::io::stdin().lines() {
        let line = line?;
        let (count, interval) = line.split_once(' ').ok_or("a line is COUNT INTERVAL_NS")?;
        let mut samples = vec![0; count.parse()?];
        let interval = Duration::from_nanos(interval.parse()?);
        for sample in &mut samples {
            let began = Instant::now();
            producer.send_and_wait(topic, 0, None, Some(&[b'x'; 256]))?;
            *sample = began.elapsed().as_nanos();
            std::thread::sleep(interval.saturating_sub(began.elapsed()));
        }
        println!("{}", Vec::from_iter(samples.iter().map(u128::to_string)).join(" "));
    }
    Ok(())
}
