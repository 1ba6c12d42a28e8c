// The pages that list nodes and drives, open transactions, and users with their ACLs.

import { bytes, count, seconds } from "./format.js";
import { badge, banner, card, commands, list, number, table, text, topicLinks } from "./widgets.js";

const NODE = text("Node", (row) => `Node ${row.node}`);

export function nodes(view, { status, drives, own }) {
  const addresses = (row) => (status.nodes.length === 1 && !row.native ? own : row);
  const state = (row) => (row.offline && "offline") || (row.leads === null && "unreachable") || (row.maintenance && "maintenance") || row.state || "active";
  const roles = (row) => [status.controller === row.node && "controller", status.coordinator === row.node && "coordinator", row.votes && "voter"];
  const fields = [
    NODE,
    text("State", state, (name) => badge({ active: "good", offline: "bad", unreachable: "bad" }[name] ?? "warn", name)),
    text("Rack", (row) => row.rack || "–"),
    text("Kafka address", (row) => addresses(row).kafka.join(", ") || "–"),
    text("Native address", (row) => addresses(row).native ?? "–"),
    text("Roles", (row) => roles(row).filter(Boolean).join(", ") || "–"),
    ...(status.nodes.length > 1 ? [number("Leaders", (row) => row.leads), number("Replicas", (row) => row.replicas)] : []),
  ];
  return [
    card(null, list(view, fields, status.nodes)),
    card("Drives", table([
      NODE,
      text("Directory", (row) => row.directory ?? "–"),
      text("State", (row) => row.state ?? "healthy", (name) => badge({ healthy: "good", slow: "warn" }[name] ?? "bad", name)),
      text("Shards", (row) => row.shards.join(", ")),
      number("Size", (row) => row.disk?.total_bytes, bytes),
      number("Free", (row) => row.disk?.free_bytes, bytes),
      number("Full in", (row) => row.disk?.full_in_seconds, seconds),
    ], drives)),
    commands({ "Move a node's leaders away": "flumen cluster maintenance NODE" }),
  ];
}

export function transactions(view, data) {
  const fields = [
    text("Transactional id", (row) => row.id),
    text("State", (row) => row.state),
    number("Open for", (row) => row.age_ms / 1000, seconds),
    number("Timeout", (row) => row.timeout_ms / 1000, seconds),
    topicLinks("Topics", (row) => row.topics),
    number("Partitions", (row) => row.partitions),
    text("Groups", (row) => row.groups.join(", ") || "–"),
  ];
  return [
    data.count > data.transactions.length && banner("warn", `Only the oldest of ${count(data.count)} are shown; flumen transaction list --open shows all.`),
    card(null, list(view, fields, data.transactions, "No transaction that you may see is open.")),
    commands({ "Abort a transaction": "flumen transaction abort ID" }),
  ];
}

export function access(view, { users, acls }) {
  if (!users) return banner("warn", "This node runs without security, so every client may do everything", ["See `flumen security init --help`"]);
  const field = (title) => text(title, (row) => row[title.toLowerCase()]);
  return [
    card("ACLs", list(view, ["Principal", "Permission", "Operation", "Resource", "Name", "Pattern", "Host"].map(field), acls, "There are no ACLs.")),
    card("Users", table([
      field("Principal"),
      text("Password", (row) => row.logins.join(", ") || "–"),
      text("Role", (row) => row.is_super, (isSuper) => isSuper && badge("warn", "super user")),
    ], users, "There are no users.")),
    commands({ "Add a user": "flumen user add NAME --produce TOPIC", "Allow a read": "flumen acl add --user NAME --read TOPIC --group GROUP" }),
  ];
}
