// The pages of mirrors.

import { argument, count, counted, percent, seconds } from "./format.js";
import { badge, banner, card, commands, link, list, number, text, tiles } from "./widgets.js";

const TONES = { mirroring: "good", promoted: "good", promoting: "warn", paused: "warn", stopped: "bad" };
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
    commands({ "Check a move from Kafka": "flumen mirror create NAME --from HOST:9092 --topics '.*' --groups '.*' --dry-run" }),
  ];
}

export function mirror(view, [data]) {
  const verdict = data.blockers.length > 0
    ? banner(data.state === "stopped" || data.errors > 0 ? "bad" : "warn", "Promotion is blocked", data.blockers)
    : banner("good", data.state === "mirroring" ? "Nothing blocks the promotion" : `The mirror is ${data.state}`);
  return [
    verdict,
    data.state !== "promoted" && tiles(
      ["Copied", percent(COPIED.value(data)), `${counted(data.topic_count, "topic")}, ${counted(data.groups, "group")}`],
      ["Lag", count(data.lag_records), "records"],
      ["Behind", seconds(data.lag_ms / 1000), "since the copy was last complete"],
      ["Time left", seconds(data.seconds_left), "estimated"]),
    card("Topics", list(view, [text("Topic", (row) => row.name, (name) => link("topic", name)), ...PROGRESS], data.topics, "No topic matches.")),
    commands({ "Pause it": `flumen mirror pause ${argument(view.name)}`, "Make its topics writable": `flumen mirror promote ${argument(view.name)}` }),
  ];
}
