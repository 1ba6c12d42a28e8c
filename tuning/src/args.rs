//! The command-line arguments of `flumen tune`.

use crate::check::NodeFacts;
use crate::probe::Effort;
use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Args, Subcommand, ValueEnum};
use flumen_model::units;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

fn case_ms(text: &str) -> Result<u64, &'static str> {
    units::millis(text).filter(|ms| (1..=60_000).contains(ms)).ok_or("must be from 1ms to 60s")
}

fn file_mib(text: &str) -> Result<u64, &'static str> {
    units::mib(text).filter(|mib| (16..=65_536).contains(mib)).ok_or("must be from 16MiB to 64GiB")
}

/// `flumen tune …`
#[derive(Args, Clone, Debug)]
pub struct TuneArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: TuneCommand,
}

/// The subcommands of `flumen tune`.
#[derive(Subcommand, Clone, Debug)]
pub enum TuneCommand {
    /// Check this machine's configuration for anything that makes a node slow or unsafe.
    Check(CheckArgs),
    /// Benchmark the disk under a directory and loopback TCP, and save the results there as a device profile.
    Probe(ProbeArgs),
    /// Show the kernel settings that `apply` would change, and why.
    Plan(PlanArgs),
    /// Change kernel settings until the next reboot, and record their old values. Needs root.
    Apply(PlanArgs),
    /// Restore the settings that `apply` changed, except those that another program has changed since.
    Undo(RootArgs),
}

/// What the tuner optimizes.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum TuneProfile {
    /// Fast wake-ups, at the cost of power.
    Latency,
    /// Large buffers, with interrupts on all CPUs.
    Throughput,
}

/// A group of kernel settings.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum TuneArea {
    /// The frequency governor, idle states and NUMA balancing.
    Cpu,
    /// The affinity of network interrupts.
    Irq,
    /// The block layer of the data directory's disks.
    Disk,
    /// Backlogs and TCP.
    Network,
    /// The kernel's limits on open files and memory mappings.
    Limits,
}

fn directory() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new()
        .try_map(|path| if path.is_dir() { Ok(path) } else { Err("must be an existing directory") })
}

fn cpu_list(text: &str) -> Result<BTreeSet<u16>, &'static str> {
    crate::check::cpu::parse_list(text).ok_or("must be a list of CPUs, such as 2-7,10")
}

/// `flumen tune plan` and `flumen tune apply`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
The settings affect all programs on the machine. Exit codes: 0 done, 1 the kernel refused a change, 74 the
undo log in /var/lib/flumen-tune is unusable, 78 the file of --config is invalid.

Examples:
  flumen tune plan --config flumen.toml
  flumen tune plan --profile latency --cores 2-7
  flumen tune apply --profile throughput --data /mnt/nvme/flumen --skip irq")]
pub struct PlanArgs {
    /// The node's configuration file, for `cores` and `data` [default: /etc/flumen/flumen.toml, if it
    /// exists].
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// What to optimize.
    #[arg(long, value_enum, default_value = "latency")]
    pub profile: TuneProfile,
    /// The data directory, whose disks are tuned. It need not exist yet. Can be repeated [default: `data` in
    /// the configuration, or /var/lib/flumen].
    #[arg(long, value_name = "DIR")]
    pub data: Vec<PathBuf>,
    /// The node's `cores` setting. The latency profile moves network interrupts to the other CPUs.
    #[arg(long, value_name = "LIST", value_parser = cpu_list)]
    pub cores: Option<BTreeSet<u16>>,
    /// Leave these groups of settings untuned.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "AREA")]
    pub skip: Vec<TuneArea>,
    /// The machine.
    #[command(flatten)]
    pub machine: RootArgs,
}

/// `flumen tune undo`
#[derive(Args, Clone, Debug)]
pub struct RootArgs {
    /// Use /proc, /sys and the undo log below this directory instead of /.
    #[arg(long, value_name = "DIR", default_value = "/", value_parser = directory())]
    pub root: PathBuf,
}

/// `flumen tune check`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Changes nothing. Exit codes: 0 nothing fails, 1 a warning and --strict, 3 a failure.

Examples:
  sudo flumen tune check
  flumen tune check --data /var/lib/flumen
  flumen --json tune check --data /var/lib/flumen > machine.json")]
pub struct CheckArgs {
    /// The node's configuration file [default: /etc/flumen/flumen.toml, if it exists].
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The data directory, whose filesystem and disks are checked. It need not exist yet. Can be repeated
    /// [default: `data` in the configuration, or /var/lib/flumen].
    #[arg(long, value_name = "DIR")]
    pub data: Vec<PathBuf>,
    /// Exit with code 1 if there is a warning.
    #[arg(long)]
    pub strict: bool,
    /// Read /proc and /sys below this directory instead of /, to check a copy from another machine.
    #[arg(long, value_name = "DIR", default_value = "/", value_parser = directory())]
    pub root: PathBuf,
    /// What the configuration adds to the flags.
    #[arg(skip)]
    pub node: NodeFacts,
}

/// `flumen tune probe`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Takes about a minute; stop other work on the machine meanwhile. Writes one nameless file, which is gone
afterwards, and DIR/device-profile.toml. An unstable result does not replace a stable one.
Exit codes: 0 measured, 1 unstable and --strict, 74 the disk could not be measured.

Examples:
  sudo flumen tune probe
  flumen tune probe --data /var/lib/flumen
  flumen tune probe --data . --case-ms 50 --no-save")]
pub struct ProbeArgs {
    /// The node's configuration file, for `data` [default: /etc/flumen/flumen.toml, if it exists].
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The directory whose disk is measured, and where the profile is saved [default: the first of `data` in the
    /// configuration, or /var/lib/flumen].
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// The duration of each case in each round, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 400, value_parser = case_ms)]
    pub case_ms: u64,
    /// The number of rounds; results are medians over them.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 3,
        value_parser = clap::value_parser!(u64).range(1..=100)
    )]
    pub rounds: u64,
    /// The size of the test file, in MiB.
    #[arg(long, value_name = "MIB", default_value_t = 256, value_parser = file_mib)]
    pub file_mib: u64,
    /// Print the results without saving them.
    #[arg(long)]
    pub no_save: bool,
    /// Exit with code 1 if the result is unstable.
    #[arg(long)]
    pub strict: bool,
}

impl ProbeArgs {
    /// The size and duration of the benchmark.
    pub(crate) fn effort(&self) -> Effort {
        Effort {
            case: Duration::from_millis(self.case_ms),
            rounds: self.rounds as usize,
            // Rounded up so that each of 16 threads gets whole write groups.
            file_bytes: self.file_mib.next_multiple_of(16) << 20,
        }
    }
}
