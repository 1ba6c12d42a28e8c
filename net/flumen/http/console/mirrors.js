// The pages of mirrors.

import { argument, count, counted, percent, seconds } from "./format.js";
import { badge, banner, card, commands, link, list, number, table, text, tiles } from "./widgets.js";

const TONES = { mirroring: "good", promoted: "good", promoting: "warn", paused: "warn", stopped: "bad" };
// Those that need attention come first.
const GROUPS_SHOWN_MAX = 50;
const GROUP_TONES = { copied: "good", failed: "bad" };
const GROUP_FIELDS = [
  text("Group", (row) => row.name),
  text("Kind", (row) => row.kind),
  text("State", (row) => row.state, (state) => badge(GROUP_TONES[state] ?? "warn", state)),
  text("Note", (row) => row.notes.join("; ")),
];
const copying = (value) => (row) => (row.state === "promoted" ? null : value(row));
const share = ({ records, lag_records: lag }) => (lag === 0 ? 100 : Math.floor((100 * records) / (records + lag)));
const COPIED = number("Copied", copying((row) => (row.lag_records === null ? null : share(row))), percent);
const PROGRESS = [
  text("State", (row) => row.state, (state) => badge(TONES[state], state)),
  number("Partitions", (row) => row.partitions),
  COPIED,
  number("Lag", copying((row) => row.lag_records)),
  number("Behind", copying((row) => row.lag_ms / 1000), seconds),
];

export function mirrors(view, data) {
  const fields = [
    text("Mirror", (row) => row.name, (name) => link("mirror", name)),
    text("Source", (row) => row.servers.join(", ")),
    ...PROGRESS,
    number("Time left", (row) => row.seconds_left, seconds),
  ];
  return [
    card(null, list(view, fields, data, "There are no mirrors.")),
    commands({ "Check a move from Kafka": "flumen mirror create NAME --from HOST:9092 --topics '.*' --dry-run" }),
  ];
}

export function mirror(view, [data]) {
  const verdict = data.blockers.length > 0
    ? banner(data.state === "stopped" || data.errors > 0 ? "bad" : "warn", "Promotion is blocked", data.blockers)
    : banner("good", data.state === "mirroring" ? "Nothing blocks the promotion" : `The mirror is ${data.state}`);
  return [
    verdict,
    data.warnings.length > 0 && banner("warn", "Warnings", data.warnings),
    data.state !== "promoted" && tiles(
      ["Copied", percent(COPIED.value(data)), `${counted(data.topic_count, "topic")}, ${counted(data.groups, "group")}`],
      ["Lag", count(data.lag_records), "records"],
      ["Behind", seconds(data.lag_ms / 1000), "since the copy was last complete"],
      ["Time left", seconds(data.seconds_left), "estimated"]),
    card("Topics", list(view, [text("Topic", (row) => row.name, (name) => link("topic", name)), ...PROGRESS], data.topics, "No topic matches.")),
    data.group_statuses.length > 0 && card("Groups", table(GROUP_FIELDS, data.group_statuses.slice(0, GROUPS_SHOWN_MAX), "")),
    commands({ "Compare it with its source": `flumen mirror verify ${argument(view.name)}`, "Pause it": `flumen mirror pause ${argument(view.name)}`, "Make its topics writable": `flumen mirror promote ${argument(view.name)}` }),
  ];
}
