// Routing, refreshing and the keyboard.

import { visible } from "./format.js";
import { access, nodes, transactions } from "./inventory.js";
import { mirror, mirrors } from "./mirrors.js";
import * as pages from "./pages.js";
import { loadRecords, records } from "./records.js";
import { h, muted, patch } from "./widgets.js";

const REFRESH_MS = 2000;
const TIMEOUT_MS = 12_000;
const from = (path) => (view) => view.get(path, view.query);
/** A page with a title is in the menu, and the others are below a `parent`. */
const ROUTES = [
  { id: "overview", title: "Overview", load: from("cluster"), render: pages.overview },
  { id: "topics", title: "Topics", load: from("topics"), render: pages.topics },
  { id: "groups", title: "Consumer groups", load: from("groups"), render: pages.groups },
  { id: "queues", title: "Queues", load: from("topics"), render: pages.queues },
  { id: "clients", title: "Clients", load: from("clients"), render: pages.clients },
  { id: "latency", title: "Latency", load: from("cluster"), render: pages.latency },
  { id: "settings", title: "Live settings", load: from("cluster"), render: pages.liveSettings },
  { id: "mirrors", title: "Mirrors", load: from("mirrors"), render: mirrors },
  { id: "nodes", title: "Nodes", load: from("nodes"), render: nodes },
  { id: "transactions", title: "Transactions", load: from("transactions"), render: transactions },
  { id: "access", title: "Users and ACLs", load: from("access"), render: access },
  { id: "mirror", parent: "mirrors", load: from("mirror"), render: mirror },
  { id: "topic", parent: "topics", load: from("topic"), render: pages.topic },
  { id: "records", parent: "topics", load: loadRecords, render: records, hasForm: true },
  { id: "group", parent: "groups", load: from("group"), render: pages.group },
  { id: "jobs", parent: "queues", load: from("jobs"), render: pages.jobs },
];
const MENU = ROUTES.filter((route) => route.title);
const find = (selector) => document.querySelector(selector);

let current;
let session;

const url = (path, query) => `${location.origin}${location.pathname}api/${path}?${query}`;

async function get(path, query = "") {
  const response = await fetch(url(path, query), { signal: AbortSignal.timeout(TIMEOUT_MS) }).catch(() => {
    throw new Error("This node does not respond, so the page is out of date. Retrying; the other nodes have the same console.");
  });
  if (!response.ok) throw Object.assign(new Error(await response.text()), { status: response.status });
  return response.json();
}

function showError(error) {
  find("#error").hidden = !error;
  patch(find("#error"), h("p", {}, error?.message));
}

/** One visit of a page. `state` is what the user has changed on it, such as a filter. */
class View {
  state = {};
  get = get;
  url = url;
  session = session;

  constructor(route, query) {
    Object.assign(this, { route, query, name: query.get("name") ?? "" });
  }

  get isShown() {
    return current === this;
  }

  set(change) {
    Object.assign(this.state, change);
    this.draw();
  }

  go(query) {
    history.pushState(null, "", `#${this.route.id}?${new URLSearchParams(query)}`);
    navigate();
  }

  draw() {
    if (!this.isShown) return;
    const content = (this.data || this.route.hasForm) && this.route.render(this, this.data);
    patch(find("#page"), h("div", {}, content, !this.data && !this.error && muted("Loading…")));
    showError(this.error);
  }

  async refresh() {
    if (!this.isShown || this.isFinal) return;
    if (!this.data || !(document.hidden || find("#pause").ariaPressed === "true")) {
      try {
        [this.data, this.error] = [await this.route.load(this), null];
      } catch (error) {
        [this.error, this.isFinal] = [error, error.status < 500];
      }
      this.draw();
    }
    setTimeout(() => this.refresh(), REFRESH_MS);
  }
}

function navigate() {
  const [id, query] = location.hash.slice(1).split("?");
  const route = ROUTES.find((one) => one.id === id) ?? MENU[session.sees_cluster ? 0 : 1];
  const item = (one, index) =>
    h("a", { href: `#${one.id}`, "aria-current": one.id === (route.parent ?? route.id) && "page" }, one.title, index < 9 && h("kbd", {}, index + 1));
  if (current) find("main").focus();
  current = new View(route, new URLSearchParams(query));
  find("h1").textContent = route.title ?? visible(current.name);
  document.title = `${find("h1").textContent} · Flumen`;
  patch(find("nav"), h("nav", {}, MENU.map(item)));
  find("#page").replaceChildren();
  current.draw();
  current.refresh();
}

function onKey(event) {
  if (event.key === "Escape") find("main").focus({ preventScroll: true });
  if (event.target.matches("input") || event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key === "/") {
    event.preventDefault();
    find("input")?.focus();
  }
  const buttons = { p: find("#pause"), t: find("#theme") };
  (buttons[event.key] ?? find("nav").children[event.key - 1])?.click();
}

async function start() {
  try {
    session = await get("session");
  } catch (error) {
    showError(error);
    if (!(error.status < 500)) setTimeout(start, REFRESH_MS);
    return;
  }
  find("#session").textContent = [session.user, "Read-only", session.version].filter(Boolean).join(" · ");
  addEventListener("hashchange", navigate);
  addEventListener("keydown", onKey);
  navigate();
}

const { dataset } = document.documentElement;
dataset.theme = localStorage.getItem("theme") ?? "";
find("#theme").addEventListener("click", () => {
  const isDark = dataset.theme ? dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  dataset.theme = isDark ? "light" : "dark";
  localStorage.setItem("theme", dataset.theme);
});
find("#pause").addEventListener("click", ({ currentTarget: button }) => {
  button.ariaPressed = String(button.ariaPressed !== "true");
});
start();
