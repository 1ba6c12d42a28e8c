// One pass over all partitions of a topic. The node reads a limited number for each request, and their pages are merged here.

/** The node has the same two limits. */
export const PAGE_RECORDS = 50;
const REQUEST_PARTITIONS_MAX = 256;

/** The query for the partitions from `first` on. The offsets of all partitions would not fit a URL. */
function narrowed(query, first) {
  if (/\d/.test(query.get("partition") ?? "")) return query;
  const narrow = new URLSearchParams(query);
  narrow.set("first_partition", first);
  const isRead = ([partition]) => partition >= first && partition < first + REQUEST_PARTITIONS_MAX;
  for (const name of ["cursor", "before"].filter((name) => query.has(name))) {
    narrow.set(name, JSON.stringify(Object.fromEntries(Object.entries(offsets(query, name)).filter(isRead))));
  }
  return narrow;
}

function offsets(query, name) {
  try {
    return { ...JSON.parse(query.get(name)) };
  } catch {
    throw Object.assign(new Error("The address has an invalid cursor; press Show to start again."), { status: 400 });
  }
}

/** Moves the page's edge, so that the next page has this row. */
function leaveOut(page, { partition, offset }) {
  const excess = Math.max(0, page.is_newest_first ? offset + 1 - page.before[partition] : page.cursor[partition] - offset);
  page.covered -= excess;
  if (page.is_newest_first) {
    page.before[partition] += excess;
    page.older += excess;
  } else {
    page.cursor[partition] -= excess;
    page.newer += excess;
  }
}

/** Merges the pages of different partitions by timestamp. Each partition keeps its order. */
function merged(first, second) {
  const page = { ...second, records: [], notes: [...first.notes, ...second.notes], is_limited: first.is_limited || second.is_limited };
  page.undecoded ??= first.undecoded;
  for (const key of ["scanned", "scanned_bytes", "older", "covered", "newer"]) page[key] += first[key];
  for (const key of ["cursor", "before"]) page[key] = { ...first[key], ...second[key] };
  const left = [...first.records];
  const right = [...second.records];
  const rank = (rows) => (rows.length === 0 ? Infinity : rows[0].time_ms * (page.is_newest_first ? -1 : 1));
  while (left.length + right.length > 0) {
    const row = (rank(left) <= rank(right) ? left : right).shift();
    if (page.records.length < PAGE_RECORDS) page.records.push(row);
    else leaveOut(page, row);
  }
  return page;
}

/** The page for a query. `onProgress` gets the unfinished page between the requests. */
export async function sweep(view, query, onProgress) {
  let page = await view.get("records", narrowed(query, 0));
  while (page.next_partition && view.isShown && !view.state.isStopped) {
    onProgress?.(page);
    page = merged(page, await view.get("records", narrowed(query, page.next_partition)));
  }
  if (page.next_partition) page.notes.unshift(`The scan was stopped before partition ${page.next_partition}.`);
  // A partition that was not read keeps its position.
  for (const key of ["cursor", "before"]) page[key] = { ...offsets(query, key), ...page[key] };
  return page;
}
