// The elements that pages are made of. Text only ever enters the document as text nodes.

import { count, visible } from "./format.js";

const SVG_TAGS = new Set(["svg", "path", "line", "text"]);
const HANDLERS = ["onclick", "oninput", "onsubmit", "onpointermove", "onpointerleave"];
const PAGE_ROWS = 100;

/** Creates an element from a selector such as "div.card". Children that are false or null are left out. */
export function h(selector, attributes, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = SVG_TAGS.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  element.classList.add(...classes);
  for (const [name, value] of Object.entries(attributes)) {
    if (HANDLERS.includes(name)) element[name] = value;
    else if ((value ?? false) !== false) element.setAttribute(name, value);
  }
  // An empty text node keeps the positions of its siblings stable for `patch`.
  const node = (child) => (child instanceof Node ? child : visible(String(child === false ? "" : (child ?? ""))));
  element.append(...children.flat(Infinity).map(node));
  return element;
}

/** Gives an element the children of another, in place, so that a refresh keeps the focus and the selection. */
export function patch(parent, wanted) {
  const children = [...wanted.childNodes];
  children.forEach((child, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(child);
    else if (old.nodeName !== child.nodeName) old.replaceWith(child);
    else if (old instanceof Element) {
      for (const name of old.getAttributeNames()) if (!child.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of child.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
      for (const name of HANDLERS) old[name] = child[name];
      patch(old, child);
    } else if (old.data !== child.data) old.data = child.data;
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

export const link = (page, name, text = name) => h("a", { href: `#${page}?${new URLSearchParams({ name })}` }, text);
export const badge = (tone, text) => h(`span.badge.${tone}`, {}, text);
export const muted = (...text) => h("span.muted", {}, text);
export const card = (title, ...content) => h("section.card", {}, title && h("h2", {}, title), content);
export const columns = (...cards) => h("div.columns", {}, cards);

export const tiles = (...all) =>
  h("div.tiles", {}, all.map(([label, value, note]) => card(null, muted(label), h("strong", {}, value), muted(note))));

const withCode = (text) => text.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));

export const banner = (tone, title, items = []) =>
  h(`div.banner.${tone}`, {}, h("b", {}, title), items.length > 0 && h("ul", {}, items.map((item) => h("li", {}, withCode(item)))));

function copy(event) {
  const code = event.currentTarget.previousSibling;
  getSelection().selectAllChildren(code);
  // Without the clipboard, as on plain HTTP, the command is at least selected.
  navigator.clipboard?.writeText(code.textContent).catch(() => {});
}

/** The commands for changes, by their purpose. */
export function commands(all) {
  const row = ([purpose, command]) =>
    h("div.command", {}, muted(purpose), h("code", {}, command), h("button", { onclick: copy, "aria-label": `Copy: ${purpose}` }, "Copy"));
  return card("Make a change", Object.entries(all).map(row));
}

/** The columns of a table. Rows are sorted and filtered by `value`, and `show` turns that into a cell. */
export const text = (title, value, show = String) => ({ title, value, show, style: "text" });
export const number = (title, value, show = count) => ({ title, value, show, style: "number" });
export const topicLinks = (title, names) => text(title, names,
  (all) => h("span", { title: all.join(", ") }, all.map((name, index) => [index > 0 && ", ", link("topic", name)])));

export function table(fields, rows, empty, heading = (field) => h(`th.${field.style}`, {}, field.title)) {
  if (rows.length === 0) return h("p.muted", {}, empty);
  const cell = (field, row) => {
    const content = field.show(field.value(row), row);
    return h(`td.${field.style}`, { title: content?.length > 30 && content }, content);
  };
  const body = rows.map((row) => h("tr", {}, fields.map((field) => cell(field, row))));
  return h("div.scroll", {}, h("table", {}, h("thead", {}, h("tr", {}, fields.map(heading))), h("tbody", {}, body)));
}

/** A page's main table, with a filter, sorting and paging. It starts sorted by its first column. */
export function list(view, fields, all, empty) {
  const { filter = "", sort = 0, order = 1, page = 0 } = view.state;
  const searched = fields.filter((field, index) => index === 0 || field.style === "text");
  const rows = all.filter((row) => searched.some((field) => String(field.value(row)).toLowerCase().includes(filter)));
  const key = (row) => fields[sort].value(row) ?? -Infinity;
  rows.sort((a, b) => order * ((key(a) > key(b)) - (key(a) < key(b))));
  const last = Math.max(0, Math.ceil(rows.length / PAGE_ROWS) - 1);
  const at = Math.min(page, last);
  const heading = (field, index) => {
    const first = field.style === "number" ? -1 : 1;
    const onclick = () => view.set({ sort: index, order: index === sort ? -order : first, page: 0 });
    return h(`th.${field.style}`, { "aria-sort": index === sort && (order > 0 ? "ascending" : "descending") }, h("button", { onclick }, field.title));
  };
  const oninput = (event) => view.set({ filter: event.target.value.trim().toLowerCase(), page: 0 });
  const turn = (label, to) => h("button", { disabled: to < 0 || to > last, onclick: () => view.set({ page: to }) }, label);
  return [
    h("div.bar", {},
      h("input", { type: "search", placeholder: "Filter (press /)", "aria-label": "Filter", oninput }),
      muted(`${count(rows.length)} of ${count(all.length)}`),
      last > 0 && [turn("Previous", at - 1), `Page ${at + 1} of ${last + 1}`, turn("Next", at + 1)]),
    table(fields, rows.slice(at * PAGE_ROWS, (at + 1) * PAGE_ROWS), all.length > 0 ? "Nothing matches the filter." : empty, heading),
  ];
}
