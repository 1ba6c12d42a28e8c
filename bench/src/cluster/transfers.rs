//! Transactions that move money between partitions while faults are injected. The cluster, and a backup that
//! is taken under this load, must have every committed transfer whole, and nothing of an aborted one.

use super::context::RunContext;
use super::findings::Kind;
use super::fleet::Fleet;
use super::ledger::{Ledger, Posting};
use super::{Members, SHARDS, layout};
use crate::error::failed;
use flumen_client::blocking::{Client, TransactionalProducer};
use flumen_client::{CommitError, NewRecord, Settings, SubscriberSettings, TransactionSettings};
use flumen_io::rng::Rng;
use flumen_model::error::{Code, Error, Result};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const TOPIC: &str = "accounts";
const ACCOUNTS: u32 = 4;
const IDS: [&str; 2] = ["transfers-1", "transfers-2"];
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_millis(60);

/// The running workload.
pub(super) struct Transfers {
    context: Arc<RunContext>,
    ledger: Arc<Mutex<Ledger>>,
    /// The producers stop when this is dropped.
    running: Arc<()>,
    producers: Vec<JoinHandle<()>>,
}

impl Transfers {
    pub(super) fn begin(context: &Arc<RunContext>, rng: &mut Rng) -> Result<Transfers> {
        client(&context.natives).admin()?.create_topic(TOPIC, ACCOUNTS, &[])?;
        let ledger = Arc::<Mutex<Ledger>>::default();
        let running = Arc::new(());
        let producers = IDS.map(|id| {
            let context = context.clone();
            let ledger = ledger.clone();
            let running = Arc::downgrade(&running);
            let mut rng = rng.fork();
            thread::spawn(move || {
                if let Err(error) = produce(&client(&context.natives), id, &ledger, &running, &mut rng) {
                    context.report_anomaly(Kind::Refused, id, error.to_string());
                }
            })
        });
        Ok(Transfers { context: context.clone(), ledger, running, producers: producers.into() })
    }

    /// Takes a backup, stops the producers, and audits the cluster and the backup. Returns the number of
    /// commits.
    pub(super) fn finish(self, dir: &Path, members: &Arc<dyn Members>) -> Result<u64> {
        let Transfers { context, ledger, running, producers } = self;
        let mut restored = layout::members(dir, SHARDS, 1)?.remove(0);
        restored.data = dir.join("backup");
        restored.form = Vec::new();
        let before_backup = lock(&ledger).committed();
        let mut backup = Command::new(members.start(&restored).get_program());
        let backup =
            backup.args(["backup", "--server", &joined(&context.natives)]).arg(&restored.data).output();
        let backup = backup.map_err(|error| failed("failed to run the backup", error))?;
        drop(running);
        producers
            .into_iter()
            .for_each(|producer| producer.join().expect("a panic of a producer ends the run"));
        if !backup.status.success() {
            return Err(Error::new(
                Code::Timeout,
                format!("the backup failed: {}", String::from_utf8_lossy(&backup.stderr)),
            ));
        }
        let mut fleet = Fleet::new(members.clone(), vec![restored], None);
        fleet.start(0).and_then(|()| fleet.wait_ready(0))?;
        let mut ledger = lock(&ledger);
        let copy = fleet.natives();
        if let Some((kind, what)) = ledger.audit(&postings(&client(&copy))?, &before_backup) {
            context.report_anomaly(kind, "the restored backup", what);
        }
        let committed = ledger.committed();
        if let Some((kind, what)) = ledger.audit(&postings(&client(&context.natives))?, &committed) {
            context.report_anomaly(kind, TOPIC, what);
        }
        Ok(committed.len() as u64)
    }
}

fn lock(ledger: &Mutex<Ledger>) -> MutexGuard<'_, Ledger> {
    ledger.lock().expect("the lock is not poisoned")
}

fn joined(nodes: &[SocketAddr]) -> String {
    Vec::from_iter(nodes.iter().map(ToString::to_string)).join(",")
}

fn client(nodes: &[SocketAddr]) -> Client {
    let settings = Settings { request_timeout: Duration::from_secs(3), ..Settings::default() };
    Client::with_bootstrap_servers(joined(nodes).parse().expect("addresses are servers"), settings)
}

/// Runs a series of producers, of which each abandons its last transaction.
fn produce(
    client: &Client,
    id: &str,
    ledger: &Mutex<Ledger>,
    running: &Weak<()>,
    rng: &mut Rng,
) -> Result<()> {
    let mut settings = TransactionSettings::new(id);
    settings.timeout = TRANSACTION_TIMEOUT;
    while running.strong_count() > 0 {
        let mut producer = client.transactional_producer(settings.clone())?;
        loop {
            match transfer(&mut producer, ledger, rng) {
                Ok(true) if running.strong_count() > 0 => {}
                // An earlier attempt to initialize may arrive late, and fence this producer.
                Ok(_) | Err(Error { code: Code::ProducerFenced, .. }) => break,
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

/// Returns false if it leaves the transaction open.
fn transfer(producer: &mut TransactionalProducer, ledger: &Mutex<Ledger>, rng: &mut Rng) -> Result<bool> {
    let number = lock(ledger).begin();
    let amount = rng.between(1, 1_000) as i64;
    let from = rng.below(ACCOUNTS.into()) as u32;
    producer.begin()?;
    for (account, amount) in [(from, -amount), ((from + 1) % ACCOUNTS, amount)] {
        // A failed record must make the commit fail.
        drop(
            producer
                .send_record(&NewRecord::to(TOPIC).partition(account).value(format!("{number} {amount}"))),
        );
        if rng.one_in(100) {
            return Ok(false);
        }
        if rng.one_in(10) {
            return producer.abort().map(|()| true);
        }
        thread::sleep(rng.duration_below(PAUSE_MAX));
    }
    lock(ledger).set_outcome(number, None);
    match producer.commit() {
        outcome @ (Ok(()) | Err(CommitError::Aborted(_))) => {
            lock(ledger).set_outcome(number, Some(outcome.is_ok()))
        }
        Err(error) => return Err(error.into_cause()),
    }
    Ok(true)
}

/// All committed postings. A record without a value marks the end of each account.
fn postings(client: &Client) -> Result<Vec<Posting>> {
    let mut producer = client.transactional_producer(TransactionSettings::new("audit"))?;
    producer.begin()?;
    (0..ACCOUNTS).try_for_each(|account| producer.send(&NewRecord::to(TOPIC).partition(account)))?;
    producer.commit().map_err(CommitError::into_cause)?;
    let mut subscriber = client.subscriber(SubscriberSettings::default())?;
    let mut postings = Vec::new();
    let mut ends = 0;
    subscriber.add_topic(TOPIC);
    while ends < ACCOUNTS {
        let record = subscriber.next(Some(READ_TIMEOUT))?;
        match record
            .ok_or_else(|| Error::new(Code::Timeout, format!("a transaction in {TOPIC} does not end")))?
            .value
        {
            Some(value) => postings.push(parse(&value).unwrap_or((usize::MAX, 0))),
            None => ends += 1,
        }
    }
    Ok(postings)
}

fn parse(value: &[u8]) -> Option<Posting> {
    let (number, amount) = str::from_utf8(value).ok()?.split_once(' ')?;
    Some((number.parse().ok()?, amount.parse().ok()?))
}
