//! `flumen top` and `flumen client list`: the monitor's overview in a terminal.

mod quit_key;

use crate::args::operations::{ClientCommand, TopArgs};
use crate::print::table::Align::{Left, Right};
use crate::print::table::Table;
use crate::print::units::{self, bytes, count};
use crate::print::{self, OutputFormat, escape};
use flumen_admin::monitor::{ClientRow, Monitor, Overview, Percentiles};
use flumen_admin::node_client::connect;
use flumen_client::Servers;
use flumen_model::{Code, Error, Result, UnixMillis};
use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::time::Duration;

pub(super) fn monitor(servers: &Servers) -> Monitor {
    Monitor::new(servers.addresses().to_vec(), Box::new(connect))
}

fn measure(servers: &Servers, interval_ms: u64) -> Result<Overview> {
    let mut monitor = monitor(servers);
    let before = monitor.sample()?;
    std::thread::sleep(Duration::from_millis(interval_ms));
    Ok(Overview::between(&before, &monitor.sample()?))
}

/// Names the nodes that a result leaves out. Fails if those are all.
pub(super) fn warn_of_missing_nodes(overview: &Overview) -> Result<()> {
    let missing: Vec<_> = overview
        .nodes
        .iter()
        .filter_map(|node| Some(format!("node {} {}", node.node, node.error?)))
        .collect();
    if missing.len() == overview.nodes.len() {
        return Err(Error::new(Code::Unsupported, missing.join("; ")));
    }
    missing
        .iter()
        .for_each(|node| print::note(&format!("warning: the result is incomplete, because {node}")));
    Ok(())
}

/// `flumen client list`
pub(super) fn list_clients(
    ClientCommand::List { topic, interval }: &ClientCommand,
    servers: &Servers,
    output: OutputFormat,
) -> Result<()> {
    let mut overview = measure(servers, *interval)?;
    warn_of_missing_nodes(&overview)?;
    overview.clients.retain(|client| {
        topic.as_ref().is_none_or(|topic| client.produces.contains(topic) || client.consumes.contains(topic))
    });
    let missing = overview.nodes_missing();
    output.print(&serde_json::json!({ "clients": overview.clients, "nodes_missing": missing }), |_| {
        clients(&overview.clients, usize::MAX).to_string()
    });
    Ok(())
}

/// `flumen top`
pub(super) fn run(args: &TopArgs, servers: &Servers, output: OutputFormat) -> Result<()> {
    if args.once || output == OutputFormat::Json || !std::io::stdout().is_terminal() {
        let overview = measure(servers, args.interval)?;
        warn_of_missing_nodes(&overview)?;
        output.print(&overview, |overview| screen(overview, usize::MAX, usize::MAX));
        return Ok(());
    }
    let mut monitor = monitor(servers);
    let mut before = monitor.sample()?;
    let _terminal = quit_key::QuitKey::watch();
    for pause in [args.interval.min(500)].into_iter().chain(std::iter::repeat(args.interval)) {
        std::thread::sleep(Duration::from_millis(pause));
        let [height, width] = <[u16; 2]>::from(console::Term::stdout().size()).map(usize::from);
        let text = match monitor.sample() {
            Ok(now) => {
                screen(&Overview::between(&std::mem::replace(&mut before, now), &before), height, width / 4)
            }
            Err(error) => format!("{error}\nretrying\n"),
        };
        // Overwriting each line, instead of clearing the screen, avoids flicker.
        let lines = text
            .lines()
            .take(height.saturating_sub(1))
            .map(|line| format!("\x1b[K{}\n", console::truncate_str(&escape::line(line), width, "…")));
        let mut out = std::io::stdout().lock();
        if write!(out, "\x1b[H{}\x1b[J", lines.collect::<String>()).and_then(|()| out.flush()).is_err() {
            break;
        }
    }
    Ok(())
}

/// The topics and the clients share the lines that the nodes leave.
fn screen(overview: &Overview, height: usize, name_width: usize) -> String {
    let health =
        if overview.problems.is_empty() { "healthy".to_owned() } else { overview.problems.join("\n") };
    let head = format!(
        "{}  {health}\n\n{}",
        units::time(UnixMillis(overview.time_ms / 1000 * 1000)),
        nodes(overview)
    );
    let rows = height.saturating_sub(head.lines().count() + 5);
    let mut topics = Table::new(&[
        ("TOPIC", Left),
        ("IN/S", Right),
        ("RECORDS/S", Right),
        ("OUT/S", Right),
        ("ERR/S", Right),
        ("SIZE", Right),
        ("GROWTH/S", Right),
        ("STATE", Left),
    ]);
    for topic in overview.topics.iter().take((rows / 2).max(rows.saturating_sub(overview.clients.len()))) {
        let rate = topic.per_second;
        let growth = topic.growth_bytes_per_second;
        topics.row([
            console::truncate_str(&topic.name, name_width, "…").into(),
            bytes(rate.bytes_in),
            count(rate.records_in),
            bytes(rate.bytes_out),
            count(rate.errors),
            units::if_known(topic.partitions_unavailable == 0, bytes(topic.bytes)),
            format!("{}{}", if growth < 0 { "-" } else { "" }, bytes(growth.unsigned_abs())),
            topic.status.name().to_owned(),
        ]);
    }
    format!(
        "{head}\n{topics}\n{}",
        clients(&overview.clients[..rows.min(overview.clients.len())], name_width)
    )
}

fn nodes(overview: &Overview) -> String {
    let mut load =
        Table::new(&["NODE", "CPU", "IN/S", "OUT/S", "DISK FREE", "FULL IN"].map(|title| (title, Right)));
    let mut latency = Table::new(
        &["NODE", "ACK P99", "QUEUE", "DISK", "FOLLOWERS", "JOURNAL", "SLOWEST"].map(|title| (title, Right)),
    );
    let cell = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let p99 = |of: Option<Percentiles>| cell(of.map(|of| units::duration(Duration::from_micros(of.p99_us))));
    for node in &overview.nodes {
        if node.error.is_some() {
            let unknown =
                |column| if column == 0 { node.node.to_string() } else { units::UNKNOWN.to_owned() };
            load.row(std::array::from_fn::<_, 6, _>(unknown));
            latency.row(std::array::from_fn::<_, 7, _>(unknown));
            continue;
        }
        load.row([
            node.node.to_string(),
            cell(
                node.shards
                    .iter()
                    .filter_map(|shard| shard.cpu_percent)
                    .max()
                    .map(|percent| format!("{percent}%")),
            ),
            bytes(node.per_second.bytes_in),
            bytes(node.per_second.bytes_out),
            cell(node.disk.map(|disk| bytes(disk.free_bytes))),
            cell(node.disk.and_then(|disk| disk.full_in_seconds).map(|seconds| {
                if seconds == 0 { "full".to_owned() } else { units::duration(Duration::from_secs(seconds)) }
            })),
        ]);
        let of = &node.latency;
        latency.row([
            node.node.to_string(),
            p99(of.ack),
            p99(of.queueing),
            p99(of.disk),
            p99(of.followers),
            p99(of.journal),
            of.slowest.unwrap_or("-").to_owned(),
        ]);
    }
    format!("{load}\n{latency}")
}

fn clients(clients: &[ClientRow], name_width: usize) -> Table {
    let mut table = Table::new(&[
        ("CLIENT", Left),
        ("ADDRESS", Left),
        ("IN/S", Right),
        ("OUT/S", Right),
        ("PRODUCES", Left),
        ("CONSUMES", Left),
        ("PRINCIPAL", Left),
        ("SOFTWARE", Left),
        ("CONNECTIONS", Right),
    ]);
    let name = |text: &str| {
        console::truncate_str(&escape::line(if text.is_empty() { "-" } else { text }), name_width, "…")
            .into_owned()
    };
    let names =
        |topics: &BTreeSet<String>| name(&Vec::from_iter(topics.iter().map(String::as_str)).join(","));
    for client in clients {
        table.row([
            name(&client.identity.client_id),
            client.address.clone(),
            bytes(client.per_second.bytes_in),
            bytes(client.per_second.bytes_out),
            names(&client.produces),
            names(&client.consumes),
            name(&client.identity.principal),
            name(&client.identity.software),
            count(client.connections),
        ]);
    }
    table
}
