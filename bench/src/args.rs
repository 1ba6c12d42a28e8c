//! The words of `flumen bench`: verbs and their settings. Values only; it must never open or measure anything.

use clap::{Args, Subcommand};
use flumen_model::units;
use std::path::PathBuf;
use std::time::Duration;

/// Measure this machine and the product on it, side by side.
#[derive(Args, Clone, Debug)]
pub struct BenchArgs {
    /// What to measure.
    #[command(subcommand)]
    pub verb: BenchCommand,
    /// How to run and where the report goes.
    #[command(flatten)]
    pub common: Common,
}

fn journal_mib(text: &str) -> Result<u32, &'static str> {
    let mib = units::mib(text).filter(|mib| (64..=1 << 20).contains(mib));
    mib.map(|mib| mib as u32).ok_or("must be from 64MiB to 1TiB")
}

/// Settings of every verb.
#[derive(Args, Clone, Debug)]
pub struct Common {
    /// Write the report as JSON to this file.
    #[arg(long, value_name = "FILE", global = true)]
    pub json: Option<PathBuf>,
    /// Write the report as a page with percentile plots to this file; it needs nothing else to be read.
    #[arg(long, value_name = "FILE", global = true)]
    pub html: Option<PathBuf>,
    /// Print the report as JSON instead of tables, and nothing else.
    #[arg(long, global = true)]
    pub json_only: bool,
    /// Interleaved rounds. A limit is only claimed over 9 or more.
    #[arg(long, value_name = "N", default_value_t = 9, value_parser = clap::value_parser!(u16).range(1..), global = true)]
    pub rounds: u16,
    /// Seconds that each part of a round is measured.
    #[arg(long, value_name = "S", default_value = "2", value_parser = seconds, global = true)]
    pub seconds: Duration,
    /// Directory for the files of the floors: on the disk that is meant. They are removed afterwards.
    #[arg(long, value_name = "DIR", default_value = ".", global = true)]
    pub dir: PathBuf,
    /// The journal of the node that is started, in MiB: small enough to go round while it is measured, so that every
    /// figure has the journal's whole life in it. Low rates need a smaller one, or more seconds.
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = journal_mib, global = true)]
    pub journal_mib: u32,
    /// The CPUs of server and client, as `0,1` or `2-3`; the first two that are allowed when not given.
    #[arg(long, value_name = "LIST", default_value = "", value_parser = cpus, global = true)]
    pub cpus: CpuList,
    /// The address of a running node to load; one is started when not given.
    #[arg(long, value_name = "ADDR", global = true)]
    pub server: Option<String>,
    /// Only these parts, beside the floors and the part that the bench is about: `large,loopback`.
    #[arg(long, value_name = "PARTS", value_delimiter = ',', global = true)]
    pub only: Vec<String>,
    /// The host to measure, or several side by side, as `ring,glommio`: the limits are about the first one, the parts
    /// of the others end in their names. The one that nodes use when not given; for `hosts` all.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', global = true)]
    pub host: Vec<String>,
}

impl Common {
    /// Whether one of these parts is to be measured.
    pub fn wants(&self, parts: &[&str]) -> bool {
        self.only.is_empty() || self.only.iter().any(|wanted| parts.contains(&wanted.as_str()))
    }
}

/// What to measure.
#[derive(Subcommand, Clone, Debug, PartialEq, Eq)]
pub enum BenchCommand {
    /// The least that round trips, durable writes, acks and streams of bytes cost on this machine.
    Floor {
        /// In their place: long runs of records that are written twice, and once.
        #[arg(long)]
        runs: bool,
    },
    /// The hosts that a node can run on, side by side: floors, acks, throughput, what a node costs, busy and idle.
    Hosts,
    /// A durable ack with one request in flight, beside the floors.
    Ack,
    /// The most that a node takes: pipelined singles, batches with a subscriber, large appends, many partitions.
    Load,
    /// Catching up from segments, producers beside a reader, delivery at the tail.
    Read,
    /// From kill -9 to the first ack: with a full journal, ten times the data, many partitions.
    Restart,
    /// Time and memory at a hundredth, a tenth and all of: 10,000 partitions, 1,000 connections that write, and 100 GB that are
    /// written, restarted over and read. Neither may grow faster than the work.
    #[command(after_help = "\
Examples:
  flumen bench growth --rounds 3 --html growth.html
  flumen bench growth --rounds 1 --only stored --gigabytes 20")]
    Growth {
        /// The most that is stored.
        #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
        gigabytes: u32,
    },
    /// A steady open load for minutes: the far percentiles and the longest stalls with their causes.
    Soak {
        /// How long.
        #[arg(value_name = "MINUTES", value_parser = minutes)]
        minutes: u32,
        /// Requests a second, of one record of 256 bytes each.
        #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
        rate: u32,
    },
    /// A durable ack of three nodes, beside a bare leader with two bare followers; the same with one slow follower, and
    /// with one that is filled, beside a move to a fourth node and beside a backup; and how long the partitions of a leader
    /// that is killed take no records.
    #[command(after_help = "\
Examples:
  flumen bench replicated --journal-mib 64
  flumen bench replicated --journal-mib 64 --only all_well,one_slow")]
    Replicated,
    /// Three nodes under load that are killed, stopped, cut off from each other, and left without room: every record acked is
    /// there once and in order, on all of them. Each round is one fault, with --seconds of load around it: eleven rounds try
    /// every fault once in a minute or two. Filling a disk takes root; else it is left out. --only names the faults, and the
    /// same --seed brings the same faults and moments again.
    #[command(after_help = "\
Examples:
  flumen bench cluster --rounds 11
  flumen bench cluster --rounds 90 --dir /mnt/disk
  flumen bench cluster --grow --rounds 50
  flumen bench cluster --only kill_leader,isolate --seed 7
  flumen bench cluster --previous /opt/flumen-1/flumen --only upgrade --rounds 2")]
    Cluster {
        /// Draws the faults and their moments; another one each time when not given.
        #[arg(long, value_name = "N")]
        seed: Option<u64>,
        /// The program of an earlier release. The nodes begin with it; the fault upgrade takes them to this one under load, one
        /// after the other, and one of them back and forth.
        #[arg(long, value_name = "FILE")]
        previous: Option<PathBuf>,
        /// Begins with one node. Five join, a round each; then nodes join, leave, drain and die.
        #[arg(long, conflicts_with = "previous")]
        grow: bool,
    },
}

/// CPUs by number, as given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CpuList(pub Vec<usize>);

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text
        .parse()
        .ok()
        .or(units::millis(text).map(|ms| ms as f64 / 1000.0))
        .ok_or_else(|| format!("'{text}' is no number of seconds"))?;
    match seconds {
        0.01..=3600.0 => Ok(Duration::from_secs_f64(seconds)),
        _ => Err("a part runs 0.01 to 3600 seconds".into()),
    }
}

fn minutes(text: &str) -> Result<u32, String> {
    let minutes = text.parse().ok().or(units::millis(text).and_then(|ms| (ms / 60_000).try_into().ok()));
    minutes
        .filter(|minutes| (1..=10_080).contains(minutes))
        .ok_or_else(|| "a soak runs 1 minute to 7d".into())
}

fn cpus(text: &str) -> Result<CpuList, String> {
    let mut cpus = Vec::new();
    for item in text.split(',').filter(|item| !item.is_empty()) {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        let number = |text: &str| {
            text.trim().parse::<u16>().map_err(|_| format!("'{item}' is no CPU or range of CPUs"))
        };
        cpus.extend((number(first)?..=number(last)?).map(usize::from));
    }
    Ok(CpuList(cpus))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Binary {
        #[command(flatten)]
        bench: BenchArgs,
    }

    fn parse(line: &str) -> Result<BenchArgs, clap::Error> {
        Binary::try_parse_from(["flumen"].into_iter().chain(line.split(' '))).map(|binary| binary.bench)
    }

    #[test]
    fn settings_may_stand_before_or_behind_the_verb() {
        for line in
            ["floor --rounds 3 --seconds 0.5 --cpus 1,3-4", "--rounds 3 --seconds 0.5 --cpus 1,3-4 floor"]
        {
            let args = parse(line).unwrap();
            assert_eq!((args.verb, args.common.rounds), (BenchCommand::Floor { runs: false }, 3));
            assert_eq!(args.common.seconds, Duration::from_millis(500));
            assert_eq!(args.common.cpus, CpuList(vec![1, 3, 4]));
        }
    }

    #[test]
    fn without_settings_a_limit_can_be_claimed() {
        let args = parse("floor").unwrap();
        assert_eq!(usize::from(args.common.rounds), crate::measure::claim::ROUNDS_MIN);
    }

    #[test]
    fn nonsense_is_refused_before_anything_runs() {
        for line in ["floor --rounds 0", "floor --seconds nan", "floor --seconds -1", "floor --cpus a", "fly"]
        {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
