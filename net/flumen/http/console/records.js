// The page that browses and searches a topic's records. Its query is in the address, so that it can be shared.

import { argument, bytes, counted, timestamp } from "./format.js";
import { bytesOf, framedJson, hexDump, indentedJson, schemaId } from "./payload.js";
import { PAGE_RECORDS, sweep } from "./sweep.js";
import { badge, banner, card, h, link, muted, number, table, text } from "./widgets.js";

const NOTES_MAX = 10;
const TAIL_RECORDS = 200;
const SEARCH_BYTES_MAX = 2 ** 30;
const SHOWN_BYTES_MAX = 2 ** 20;

/** The rows keep the order of the first page, whichever way a later page was read. */
const showsNewestFirst = (view, page) => (view.query.has("order") ? view.query.get("order") === "newest" : page.is_newest_first);

/** The query of the page that precedes or follows `page`. */
function neighbour(view, page, isOlder) {
  const kept = [...view.query].filter(([name]) => name !== "cursor" && name !== "before");
  const position = isOlder ? { from: "newest", before: JSON.stringify(page.before) } : { from: "oldest", cursor: JSON.stringify(page.cursor) };
  return { ...Object.fromEntries(kept), ...position, order: showsNewestFirst(view, page) ? "newest" : "oldest" };
}

const unscanned = (page) => (page.is_newest_first ? page.older : page.newer);
const isIncomplete = (page) => page.records.length < PAGE_RECORDS && page.is_limited && unscanned(page) > 0;

function showProgress(view, page) {
  view.data = { ...page, isScanning: true };
  view.draw();
}

/** The node limits each request, so a long search takes several, and shows its progress between them. */
async function complete(view, page) {
  if (!isIncomplete(page) || page.scanned_bytes >= SEARCH_BYTES_MAX || view.state.isStopped || !view.isShown) return page;
  showProgress(view, page);
  const next = await sweep(view, new URLSearchParams(neighbour(view, page, page.is_newest_first)));
  next.undecoded ??= page.undecoded;
  for (const key of ["scanned", "scanned_bytes", "covered"]) next[key] += page[key];
  for (const key of page.is_newest_first ? ["cursor", "newer"] : ["before", "older"]) next[key] = page[key];
  return complete(view, { ...next, records: [...page.records, ...next.records], notes: [...new Set([...page.notes, ...next.notes])] });
}

/** A tail adds the records since its last response to those that it shows. */
export async function loadRecords(view) {
  const isTail = view.query.has("tail");
  const query = new URLSearchParams(view.query);
  if (isTail || !query.has("from")) query.set("from", "newest");
  if (isTail && view.data) query.set("cursor", JSON.stringify(view.data.cursor));
  const page = await sweep(view, query, isTail ? null : (unfinished) => showProgress(view, unfinished));
  view.isFinal = !isTail;
  return isTail ? { ...page, records: [...page.records, ...(view.data?.records ?? [])].slice(0, TAIL_RECORDS) } : complete(view, page);
}

const cutNote = (part) => part.is_cut && muted(` … ${bytes(part.bytes)} in total`);

/** The JSON of a key or value that the node has decoded, and otherwise its bytes. */
const readable = (part) => part?.decoded?.json ?? part;

function excerpt(part) {
  const { decoded } = part ?? {};
  if (decoded?.json) return [badge("good", `schema ${decoded.schema}`), " ", decoded.json.text, cutNote(decoded.json)];
  if (!part?.bytes) return muted(part ? "empty" : "null");
  const schema = !decoded && schemaId(part);
  const json = schemaId(part) && framedJson(part);
  return [
    schema && [badge("good", `schema ${schema}`), " "],
    decoded && [badge("warn", "not decoded"), " "],
    json || [part.is_hex && muted("hex "), part.text],
    cutNote(part),
  ];
}

/** Why the node has failed to decode the records of a page. */
function decodingErrors(records) {
  const errors = (name) => records.map((record) => record[name]?.decoded).filter((decoded) => decoded?.error)
    .map(({ schema, error }) => `A ${name} with schema ${schema}: ${error}`);
  return [...new Set([...errors("value"), ...errors("key")])].slice(0, NOTES_MAX);
}

const valueUrl = (view, { partition, offset }, decoded = false) =>
  view.url("value", new URLSearchParams({ name: view.name, partition, offset, ...(decoded && { decoded }) }));

async function toggle(view, record) {
  const open = view.state.open === record ? null : record;
  view.set({ open, whole: null, format: null });
  const shown = readable(open?.value);
  if (!shown?.is_cut || shown.bytes > SHOWN_BYTES_MAX) return;
  // After a failure, the excerpt stays.
  const whole = await fetch(valueUrl(view, record, shown !== record.value)).then((response) => response.ok && response.arrayBuffer()).catch(() => null);
  if (whole && view.state.open === record) view.set({ whole: new Uint8Array(whole) });
}

function valueViews(view, record) {
  const [{ value }, { whole }] = [record, view.state];
  const shown = readable(value);
  const json = indentedJson(whole ?? bytesOf(shown), schemaId(shown));
  const views = Object.entries({
    JSON: json,
    Text: !shown.is_hex && (whole ? new TextDecoder().decode(whole) : excerpt(value)),
    Hex: [hexDump(bytesOf(value)), cutNote(value)],
  }).filter(([, content]) => content);
  const [chosen, content] = views.find(([format]) => format === view.state.format) ?? views[0];
  const file = `${view.name}-${record.partition}-${record.offset}`;
  const download = `${file}.${json && !value.is_hex && shown === value ? "json" : "bin"}`;
  return [
    h("div.bar", {},
      views.map(([format]) => h("button", { onclick: () => view.set({ format }), "aria-pressed": String(format === chosen) }, format)),
      h("a", { href: valueUrl(view, record), download }, `Download ${bytes(value.bytes)}`),
      shown !== value && h("a", { href: valueUrl(view, record, true), download: `${file}.json` }, "Download JSON")),
    h("pre.payload", {}, content),
  ];
}

function valueCell(view, record) {
  const isOpen = view.state.open === record;
  const command = `flumen consume --partition ${record.partition} --from ${record.offset} --count 1 ${argument(view.name)}`;
  return [
    h("button", { onclick: () => toggle(view, record), "aria-expanded": String(isOpen) }, muted(isOpen ? "▾ " : "▸ "), h("code", {}, excerpt(record.value))),
    isOpen && readable(record.value)?.bytes > 0 && valueViews(view, record),
    isOpen && h("pre", {},
      record.headers.map(([name, content]) => [h("b", {}, excerpt(name)), ": ", excerpt(content), "\n"]),
      record.more_headers > 0 && muted(`${counted(record.more_headers, "more header")}\n`),
      muted(command)),
  ];
}

function form(view) {
  const isTail = view.query.has("tail");
  const field = (label, name, placeholder, size = placeholder.length) =>
    h("label", {}, label, h("input", { name, placeholder, size, value: view.query.get(name) }));
  const onsubmit = (event) => {
    event.preventDefault();
    const filled = [...new FormData(event.target, event.submitter)].filter((entry) => entry[1] !== "");
    view.go({ name: view.name, ...Object.fromEntries(filled) });
  };
  return h("form.bar", { onsubmit },
    field("From (times in UTC)", "from", "newest, oldest, 1500, -5m, a date"),
    field("Partition", "partition", "all", 6),
    field("Key", "key", "any", 12),
    field("Search", "text", "in keys, values and headers"),
    h("button.primary", {}, "Show"),
    h("button", { name: "tail", value: isTail ? "" : "on", "aria-pressed": String(isTail) }, "Live tail"));
}

function controls(view, data) {
  if (view.query.has("tail")) return muted("Each refresh adds the newest 50 records at most.");
  const limit = data.scanned_bytes <= SEARCH_BYTES_MAX ? ` of at most ${bytes(SEARCH_BYTES_MAX)}` : "";
  const partitions = data.next_partition ? `, in the first ${counted(data.next_partition, "partition")}` : "";
  const summary = muted(`Scanned ${counted(data.scanned, "record")}, ${bytes(data.scanned_bytes)}${limit}${partitions}.`);
  if (data.isScanning) {
    // The total is unknown until each partition has been read once.
    const progress = h("progress", { value: !data.next_partition && data.covered, max: data.covered + unscanned(data), "aria-label": "Scanned offsets" });
    return [summary, progress, h("button", { onclick: () => view.set({ isStopped: true }) }, "Stop")];
  }
  const turn = (label, isOlder) => h("button", { disabled: !(isOlder ? data.older : data.newer), onclick: () => view.go(neighbour(view, data, isOlder)) }, label);
  return [summary, turn("Older", true), turn("Newer", false)];
}

function results(view, data) {
  const isNewestFirst = showsNewestFirst(view, data);
  const rows = isNewestFirst === data.is_newest_first ? data.records : data.records.toReversed();
  const notes = data.notes.slice(0, NOTES_MAX);
  if (data.notes.length > NOTES_MAX) notes.push(`And ${counted(data.notes.length - NOTES_MAX, "more partition")}.`);
  const fields = [
    text(`Time (UTC), ${isNewestFirst ? "newest" : "oldest"} first`, (row) => row.time_ms, timestamp),
    number("Partition", (row) => row.partition),
    number("Offset", (row) => row.offset, String),
    text("Key", (row) => row.key, (key) => h("code", { title: readable(key)?.text }, excerpt(key))),
    { ...text("Value", (row) => row, (row) => valueCell(view, row)), style: "wide" },
  ];
  const remedy = view.query.has("tail") ? "Records may be missing." : `Press ${data.is_newest_first ? "Older" : "Newer"} to continue it.`;
  const errors = decodingErrors(rows);
  return [
    errors.length > 0 && banner("warn", "Some records are shown as raw bytes", errors),
    data.undecoded && banner("warn", "Some records were searched only as raw bytes, so matches may be missing", [data.undecoded]),
    notes.length > 0 && banner("warn", "Some partitions are left out", notes),
    isIncomplete(data) && !data.isScanning && banner("warn", `The scan stopped before the end of the log. ${remedy}`),
    card(null, h("div.bar", {}, controls(view, data)), table(fields, rows, data.isScanning ? "Searching…" : "No records found.")),
  ];
}

export const records = (view, data) => [link("topic", view.name, "← Partitions and settings"), card(null, form(view)), data && results(view, data)];
