// The pages that show the state of the cluster. Each turns an API response into elements.

import { chart, sparkline } from "./chart.js";
import { argument, bytes, count, counted, micros, percent, rate, seconds, timestamp } from "./format.js";
import { badge, banner, card, columns, commands, h, link, list, muted, number, table, text, tiles, topicLinks } from "./widgets.js";

const STAGES = { queueing: "Queueing", disk: "Leader's disk", followers: "Followers" };
const SOURCES = { local: "Default, file or flag", cluster: "Set for the cluster", node: "Set for the node" };
const DAY_SECONDS = 86_400;

const NODE = text("Node", (row) => row.node, (id) => h("b", {}, `Node ${id}`));
const TOPIC = text("Topic", (row) => row.name, (name) => link("topic", name));
const GROUP = text("Group", (row) => row.name, (name) => link("group", name));
const IN = number("In", (row) => (row.error ? null : row.per_second.bytes_in), rate);
const OUT = number("Out", (row) => (row.error ? null : row.per_second.bytes_out), rate);
const ERRORS = number("Errors/s", (row) => row.per_second.errors, (errors) => (errors > 0 ? badge("bad", count(errors)) : 0));
const GROWTH = number("Disk growth", (row) => row.growth_bytes_per_second, rate);
const CLIENT = text("Client id", (row) => row.client_id || "–");
const ADDRESS = text("Address", (row) => row.address);
const SLOWEST = text("Slowest stage", (row) => STAGES[row.latency.slowest] ?? "–");

/** The tone and the text of each partition status, from the best to the worst. */
const STATUSES = {
  healthy: ["good", "healthy"],
  reassigning: ["warn", "reassigning"],
  unknown: ["warn", "unknown"],
  unreadable: ["bad", "unreadable"],
  under_replicated: ["warn", "under-replicated"],
  queue_full: ["bad", "queue full"],
  under_min_isr: ["bad", "under min ISR"],
  not_committing: ["bad", "not committing"],
  full: ["bad", "disk full"],
  corrupt: ["bad", "corrupt"],
  unavailable: ["bad", "unavailable"],
};
const HEALTH = number("Health", (row) => Object.keys(STATUSES).indexOf(row.status), (rank, row) => {
  const [tone, name] = STATUSES[row.status];
  return badge(tone, rank > 0 ? `${count(row.partitions_by_status[row.status])} ${name}` : name);
});

/** A sum that leaves partitions out is unknown. */
const whole = (value) => (row) => (row.partitions_unavailable > 0 ? null : value(row));
const SIZE = number("Size", whole((row) => row.bytes), bytes);
const p99 = (stage) => (row) => row.latency[stage]?.p99_us;
const incomplete = ({ nodes_missing: missing }) =>
  missing.length > 0 && banner("warn", `No data from node ${missing.join(", ")}. Its traffic and clients are not shown.`);

function stageChart(view, points) {
  const series = Object.fromEntries(Object.entries(STAGES).map(([stage, name]) => [name, p99(stage)]));
  return chart(view, { title: "Ack latency by stage, p99", points, series, format: micros });
}

function nodeTable({ nodes, status }) {
  const state = (row) => {
    const member = status.nodes.find((one) => one.node === row.node);
    if (row.error) return badge("bad", member.offline ? "offline" : row.error);
    if (member.full) return badge("bad", "disk full");
    if (member.out_of_sync > 0) return badge("warn", `${count(member.out_of_sync)} out of sync`);
    return [badge("good", member.state || "active"), status.controller === row.node && muted(" controller")];
  };
  const failure = (row) => {
    const stopped = status.unavailable_if_node_fails[row.node];
    if (row.error) return "–";
    if (status.controller === null) return "unknown";
    return stopped > 0 ? badge("warn", `stops ${counted(stopped, "partition")}`) : "no partition stops";
  };
  const timeLeft = (left) => {
    if (left === 0) return badge("bad", "full");
    return left < DAY_SECONDS ? badge("warn", seconds(left)) : seconds(left);
  };
  const same = (cell) => cell;
  return table([
    NODE, text("State", state, same), text("If it fails", failure, same), IN, OUT, number("Ack p99", p99("ack"), micros), SLOWEST,
    number("Disk free", (row) => row.disk?.free_bytes, bytes),
    number("Full in", (row) => row.disk?.full_in_seconds ?? undefined, timeLeft),
  ], nodes);
}

export function overview(view, data) {
  const { problems, warnings, status, history, degraded } = data;
  const isFailing = status.unavailable > 0 || degraded.some((row) => STATUSES[row.status][0] === "bad");
  const now = history.at(-1);
  const series = { In: IN.value, Out: OUT.value };
  return [
    problems.length + degraded.length > 0 ? banner(isFailing ? "bad" : "warn", "The cluster needs attention", problems) : banner("good", "The cluster is healthy"),
    degraded.length > 0 && card("Least healthy topics", table([TOPIC, HEALTH], degraded)),
    warnings.length > 0 && banner("warn", "Warnings", warnings),
    tiles(
      ["Nodes", `${data.nodes.length - data.nodes_missing.length} of ${data.nodes.length}`, "reporting"],
      ["Produced", rate(now.per_second.bytes_in), `${count(now.per_second.records_in)} records/s`],
      ["Consumed", rate(now.per_second.bytes_out), `${count(now.per_second.records_out)} records/s`],
      ["Ack latency, p99", micros(now.latency.ack?.p99_us), `median ${micros(now.latency.ack?.p50_us)}`]),
    columns(chart(view, { title: "Throughput", points: history, series, format: rate, base: 1024 }), stageChart(view, history)),
    card("Nodes", nodeTable(data)),
    columns(
      card("Busiest topics", table([TOPIC, IN, SIZE, GROWTH], data.topics, "There are no topics yet.")),
      card("Busiest clients", table([CLIENT, ADDRESS, IN, OUT], data.clients, "No client is connected."))),
    commands({ "Check a restart first": "flumen cluster check --restart", "Even out the nodes": "flumen cluster balance" }),
  ];
}

export function topics(view, data) {
  const fields = [TOPIC, number("Partitions", (row) => row.partitions), IN, number("Records/s", (row) => row.per_second.records_in), OUT, ERRORS, SIZE, GROWTH, HEALTH];
  return [
    incomplete(data),
    card(null, list(view, fields, data.topics, "There are no topics that you may see.")),
    commands({ "Create a topic": "flumen topic create NAME --partitions 8" }),
  ];
}

function tiers(reports) {
  const known = reports.filter(Boolean);
  const total = (key) => (known.length < reports.length ? null : known.reduce((sum, row) => sum + row[key], 0));
  const problem = known.find((row) => row.problem)?.problem;
  return card("Tiered storage", [
    problem && banner("bad", problem),
    tiles(
      ["Local", bytes(total("local_bytes")), "on the leaders' drives"],
      ["Remote", bytes(total("remote_bytes")), "in the object store"],
      ["Upload lag", seconds(Math.max(0, ...known.map((row) => row.upload_lag_ms)) / 1000), `${bytes(total("upload_lag_bytes"))} not uploaded`]),
  ]);
}

function topicSettings(settings) {
  const readable = ({ key, value }) => value >= 1000 && value < 2 ** 53 && ((key.endsWith(".ms") && seconds(value / 1000)) || (key.endsWith(".bytes") && bytes(value)));
  const source = (name) => (name === "Topic" ? badge("warn", "Set for the topic") : muted(name === "Node" ? "This node's default" : name));
  return table([
    text("Key", (row) => row.key, (key, row) => h("span", { title: row.about }, key)),
    text("Value", (row) => row.value, (value, row) => [value, " ", muted(readable(row))]),
    text("Source", (row) => row.source, source),
  ], settings);
}

export function topic(view, data) {
  const { load, partitions, settings } = data;
  const fields = [
    text("Partition", (row) => row.partition),
    text("Health", (row) => STATUSES[row.health][1], (_, row) => badge(...STATUSES[row.health])),
    number("Leader", (row) => row.leader),
    number("Replicas", (row) => row.replicas.join(", "),
      (_, row) => row.replicas.map((node, index) => [index > 0 && ", ", row.offline?.includes(node) ? badge("bad", `${node} offline`) : node])),
    number("ISR", (row) => row.isr?.join(", ") ?? "–", String),
    number("Log start", (row) => row.log_start),
    number("High watermark", (row) => row.high_watermark),
    SIZE,
  ];
  return [
    incomplete(data),
    data.mirror && banner("warn", ["This topic is read-only until mirror ", link("mirror", data.mirror), " is promoted"]),
    link("records", view.name, "Browse records →"),
    load && tiles(
      ["Size", bytes(SIZE.value(load)), `${bytes(load.disk_bytes)} with replicas`],
      ["Records", count(whole((row) => row.records)(load)), "offsets in the log"],
      ["Disk growth", rate(load.growth_bytes_per_second), "all replicas, after deletion"],
      ["Produced", rate(load.per_second.bytes_in), `${count(load.per_second.records_in)} records/s`],
      ["Consumed", rate(load.per_second.bytes_out), `${count(load.per_second.records_out)} records/s`]),
    card("Partitions", list(view, fields, partitions)),
    data.tiering.length > 0 && tiers(data.tiering),
    card("Consumer groups", table([GROUP, number("Consumers", (row) => row.consumers), number("Lag in this topic", (row) => row.lag)], data.groups ?? [],
      data.groups ? "No group that you may see reads this topic." : "Waiting for the coordinator…")),
    settings && card("Settings in effect", topicSettings(settings)),
    commands({
      "Change the retention": `flumen topic alter --set retention.ms=DURATION ${argument(view.name)}`,
      "Add partitions": `flumen topic alter --partitions COUNT ${argument(view.name)}`,
    }),
  ];
}

const LAG = number("Lag", (row) => (row.lag_known ? row.lag_records : null));

export function groups(view, data) {
  const fields = [
    GROUP,
    topicLinks("Topics", (row) => row.topics),
    number("Consumers", (row) => row.members + row.readers),
    LAG,
    text("Lag over time", (row) => row.history.at(-1)[1] - row.history[0][1], (_, row) => sparkline(row.history)),
  ];
  return [
    data.is_truncated && banner("warn", "Only the first groups by name are shown; flumen group list shows all."),
    card(null, list(view, fields, data.groups.map((row) => ({ ...row.group, history: row.history })), "There are no groups that you may see.")),
  ];
}

function members(view, live) {
  const assignment = (_, row) => row.assignment.map(([name, partitions]) => h("div.wrap", {}, link("topic", name), ` ${partitions}`));
  const fields = [
    CLIENT, ADDRESS, text("Member id", (row) => row.id), text("Instance id", (row) => row.instance || "–"),
    text("Assigned partitions", (row) => row.assignment.join(), (all, row) => (all ? assignment(all, row) : muted("none"))),
  ];
  return card("Members",
    live.count > live.members.length && banner("warn", `Only the first of ${count(live.count)} members are shown.`),
    list(view, fields, live.members, "The group has no members."));
}

/** Whether ranges such as "0-3, 7" include a partition. */
function includes(ranges, partition) {
  return ranges.split(", ").some((range) => {
    const [first, last = first] = range.split("-").map(Number);
    return first <= partition && partition <= last;
  });
}

/** The members to which a partition is assigned. In a share group, there can be several. */
function owners(live, { topic, partition }) {
  const isOwner = (member) => member.assignment.some(([name, ranges]) => name === topic && includes(ranges, partition));
  const label = (member) => `${member.instance || member.client_id}@${member.address}`;
  const isAmbiguous = (member) => live.members.some((other) => other !== member && label(other) === label(member));
  return live.members.filter(isOwner).map((member) => label(member) + (isAmbiguous(member) ? ` (…${member.id.slice(-6)})` : ""));
}

export function group(view, data) {
  const { live } = data;
  const points = data.history.map(([time_ms, lag]) => ({ time_ms, lag }));
  const fields = [
    topicLinks("Topic", (row) => [row.topic]),
    number("Partition", (row) => row.partition),
    number("Committed offset", (row) => row.committed_offset),
    number("End offset", (row) => row.end_offset),
    number("Lag", (row) => row.lag),
    text("Owner", (row) => owners(live, row).join(", ") || "–"),
  ];
  return [
    tiles(
      ["State", live.state, [`${live.protocol} protocol`, live.assignor].filter(Boolean).join(", ")],
      ["Lag", count(LAG.value(data.group)), "records"],
      ["Consumers", count(live.count + data.group.readers)]),
    members(view, live),
    chart(view, { title: "Lag over time", points, series: { Records: (point) => point.lag }, format: count }),
    card("Partitions with the most lag", table(fields, data.slowest, "No committed offset or assignment is known.")),
    commands({ "Preview a replay": `flumen group reset --to @-1h --dry-run ${argument(view.name)}` }),
  ];
}

export function queues(view, data) {
  const byName = new Map(data.topics.map((row) => [row.name, row]));
  const deadLetters = (row) => byName.get(`dlq.${row.name}`) ?? { records: view.session.sees_cluster ? 0 : null };
  const fields = [
    { ...TOPIC, title: "Queue" },
    ...["Ready", "Acquired", "Waiting", "Blocked", "Scheduled"].map((state) => number(state, whole((row) => row.queue[state.toLowerCase()]))),
    number("Oldest", whole((row) => row.queue.oldest_age_ms / 1000 || null), seconds),
    number("In/s", (row) => row.per_second.records_in),
    number("Out/s", (row) => row.per_second.records_out),
    number("Dead letters", (row) => whole((letters) => letters.records)(deadLetters(row)),
      (records, row) => (records > 0 ? link("records", `dlq.${row.name}`, counted(records, "record")) : count(records))),
    HEALTH,
    text("Jobs", (row) => row.name, (name) => link("jobs", name, "List")),
  ];
  return [
    incomplete(data),
    card(null, list(view, fields, data.topics.filter((row) => row.queue), "There are no queues that you may see.")),
    commands({ "Create a queue": "flumen topic create NAME --queue", "Retry its dead letters": "flumen queue redrive NAME" }),
  ];
}

export function jobs(view, data) {
  const fields = [
    number("Partition", (job) => job.partition, String), number("Offset", (job) => job.offset, String),
    text("State", (job) => job.state), number("Deliveries", (job) => job.deliveries),
    text("Due (UTC)", (job) => (job.due ? timestamp(job.due) : "–")), text("Key", (job) => job.key ?? "–"),
  ];
  return [
    data.is_truncated && banner("warn", "This list is incomplete.", ["`flumen queue jobs` lists more."]),
    card(null, list(view, fields, data.jobs, "No job is scheduled, blocked, running or waiting.")),
    commands({ "Cancel a job": `flumen queue cancel --partition NUMBER --offset OFFSET ${argument(view.name)}` }),
  ];
}

export function clients(view, data) {
  const fields = [
    CLIENT, text("Principal", (row) => row.principal), ADDRESS, text("Software", (row) => row.software || "–"),
    topicLinks("Produces", (row) => row.produces), topicLinks("Consumes", (row) => row.consumes),
    IN, OUT, ERRORS, number("Conn.", (row) => row.connections),
  ];
  return [
    incomplete(data),
    card(null, list(view, fields, data.clients, "No client is connected.")),
    commands({ "Limit a user (with security)": "flumen quota set --user NAME --produce 10MB" }),
  ];
}

export function latency(view, data) {
  const { nodes, history: points } = data;
  const journals = Object.fromEntries(nodes.map(({ node }) => [`Node ${node}`, (point) => point.journal_us[node]]));
  const stages = Object.entries({ ack: "Ack", ...STAGES, journal: "Journal write" }).map(([stage, name]) => number(name, p99(stage), micros));
  const shards = nodes.flatMap((row) => row.shards.map((load, shard) => ({ node: row.node, shard, ...load })));
  return [
    incomplete(data),
    columns(
      chart(view, { title: "Ack latency", points, series: { p99: p99("ack"), p50: (point) => point.latency.ack?.p50_us }, format: micros }),
      stageChart(view, points)),
    card("By node, p99", table([NODE, ...stages, SLOWEST], nodes),
      muted("If followers are the slowest stage, look at the other nodes' journal writes. If those are fast, check the network and their CPUs.")),
    columns(
      chart(view, { title: "Journal writes, p99", points, series: journals, format: micros }),
      card("Load by shard", table([NODE, number("Shard", (row) => row.shard), number("CPU", (row) => row.cpu_percent, percent), IN, OUT], shards))),
  ];
}

export function liveSettings(view, data) {
  const fields = [
    text("Key", (row) => row.key),
    text("Value", (row) => row.value),
    text("Source", (row) => SOURCES[row.source], (source, row) => (row.source === "local" ? muted(source) : badge("warn", source))),
    text("Nodes", (row) => row.nodes.join(", ")),
  ];
  return [
    incomplete(data),
    card(null, list(view, fields, data.settings)),
    commands({ "Change the log level": "flumen config set log_level=debug", "Return to the file's value": "flumen config unset log_level" }),
  ];
}
