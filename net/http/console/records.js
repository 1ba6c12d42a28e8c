// The page that browses a topic's records. Its query is in the address, so that it can be shared.

import { argument, bytes, counted, timestamp } from "./format.js";
import { banner, card, h, link, muted, number, table, text } from "./widgets.js";

const TAIL_RECORDS = 200;

/** A tail adds the records since its last response to those that it shows. */
export async function loadRecords(view) {
  const isTail = view.query.has("tail");
  const query = new URLSearchParams(view.query);
  if (isTail || !query.has("from")) query.set("from", "newest");
  if (isTail && view.data) query.set("cursor", JSON.stringify(view.data.cursor));
  const page = await view.get("records", query);
  const earlier = (isTail && view.data?.records) || [];
  view.isFinal = !isTail;
  return { ...page, records: [...page.records, ...earlier].slice(0, TAIL_RECORDS) };
}

// JSON is not reformatted, since parsing it would round large numbers.
function excerpt(part) {
  if (!part?.bytes) return muted(part ? "empty" : "null");
  return [part.is_hex && muted("hex "), part.text, part.is_cut && muted(` … ${bytes(part.bytes)} in total`)];
}

function value(view, record) {
  const id = `${record.partition}/${record.offset}`;
  const isOpen = view.state.open === id;
  const onclick = () => view.set({ open: isOpen ? null : id });
  const command = `flumen consume --partition ${record.partition} --from ${record.offset} --count 1 ${argument(view.name)}`;
  return [
    h("button", { onclick, "aria-expanded": String(isOpen) }, muted(isOpen ? "▾ " : "▸ "), h("code", {}, excerpt(record.value))),
    isOpen && h("pre", {},
      excerpt(record.value), "\n\n",
      record.headers.map(([name, content]) => [h("b", {}, excerpt(name)), ": ", excerpt(content), "\n"]),
      record.more_headers > 0 && muted(`${counted(record.more_headers, "more header")}\n`),
      muted(command)),
  ];
}

function form(view) {
  const isTail = view.query.has("tail");
  const field = (label, name, placeholder, size) => h("label", {}, label, h("input", { name, placeholder, size, value: view.query.get(name) }));
  const onsubmit = (event) => {
    event.preventDefault();
    const filled = [...new FormData(event.target, event.submitter)].filter((entry) => entry[1] !== "");
    view.go({ name: view.name, ...Object.fromEntries(filled) });
  };
  return h("form.bar", { onsubmit },
    field("From", "from", "newest; or oldest, 1500, -5m, 2026-03-01T12:00Z", 42),
    field("Partition", "partition", "all", 6),
    field("Key", "key", "any", 20),
    h("button.primary", {}, "Show"),
    h("button", { name: "tail", value: isTail ? "" : "on", "aria-pressed": String(isTail) }, "Live tail"));
}

function results(view, data) {
  const fields = [
    text("Time", (row) => row.time_ms, timestamp),
    number("Partition", (row) => row.partition),
    number("Offset", (row) => row.offset, String),
    text("Key", (row) => row.key, (key) => h("code", { title: key?.text }, excerpt(key))),
    { ...text("Value", (row) => row, (row) => value(view, row)), style: "wide" },
  ];
  const onclick = () => view.go({ ...Object.fromEntries(view.query), cursor: JSON.stringify(data.cursor) });
  const remedy = data.has_more ? "Continue to read on." : "Records may be missing; enter a position to read all from there.";
  const summary = view.query.has("tail") ? "Each refresh adds the newest 50 records at most." : `Scanned ${counted(data.scanned, "record")}.`;
  return [
    data.notes.length > 0 && banner("warn", "Some partitions are left out", data.notes),
    data.is_limited && banner("warn", `The scan stopped at its limit of 64 MiB or 3 s, which the partitions share. ${remedy}`),
    card(null, h("div.bar", {}, muted(summary), data.has_more && h("button", { onclick }, "Continue")), table(fields, data.records, "No records found.")),
  ];
}

export const records = (view, data) => [link("topic", view.name, "← Partitions and settings"), card(null, form(view)), data && results(view, data)];
