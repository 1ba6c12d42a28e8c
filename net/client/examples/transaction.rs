//! Writes one transaction: `transaction TOPIC commit|abort|leave-open VALUE...`.

use flumen_client::{NewRecord, Settings, TransactionSettings, blocking::Client};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    const USAGE: &str = "usage: transaction TOPIC commit|abort|leave-open VALUE...";
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [topic, end, values @ ..] = &arguments[..] else { return Err(USAGE.into()) };
    let server = std::env::var("FLUMEN_SERVER").unwrap_or("127.0.0.1:9644".into());
    let client = Client::new(&server, Settings::default());
    // This aborts the transaction that an earlier run left open.
    let mut producer = client.transactional_producer(TransactionSettings::new("example"))?;
    producer.begin()?;
    for value in values {
        producer.send_record(&NewRecord::to(topic.as_str()).value(value.clone()))?;
    }
    match end.as_str() {
        "commit" => producer.commit()?,
        "abort" => producer.abort()?,
        "leave-open" => {}
        _ => return Err(USAGE.into()),
    }
    Ok(())
}
