// Quotas: how fast users, clients and addresses may be.

import { get, put } from "./api.js";
import { choice, field } from "./dialog.js";
import { breakable, h, fill } from "./dom.js";
import { bytesRate, count, plural, rate } from "./format.js";
import { actions, changeWith, listing } from "./listing.js";

const LIMITS = [
  { key: "producer_byte_rate", title: "Produce", unit: "bytes per second", show: bytesRate },
  { key: "consumer_byte_rate", title: "Consume", unit: "bytes per second", show: bytesRate },
  { key: "request_percentage", title: "Request time", unit: "percent of one thread", show: (number) => `${count(number)} %` },
  { key: "controller_mutation_rate", title: "Changes", unit: "partitions per second", show: rate },
  { key: "connection_creation_rate", title: "Connections", unit: "new connections per second", show: rate, isOfAddress: true },
];
const TYPES = { user: "user", "client-id": "client ID", ip: "IP address" };
const ENTITIES = [["user", "a user"], ["client-id", "a client ID"], ["user client-id", "a user with a client ID"], ["ip", "an IP address"]];

/** Whom a quota is for. A name of null is the default for all that have no quota of their own. */
function whose(entity) {
  const types = Object.keys(TYPES).filter((type) => type in entity);
  return types.map((type, index) => [h("span", { class: "soft" }, index > 0 ? ", " : "", `${TYPES[type]} `), entity[type] === null ? h("span", { class: "tag" }, "default") : breakable(entity[type])]);
}

export function quotas(given) {
  const { shell } = given;
  return listing(given, {
    title: "Quotas",
    searches: "quotas",
    create: { title: "Add quota", run: () => edit(shell) },
    open: (quota) => quota.may_alter && edit(shell, quota),
    empty: (query) => (query.search ? "No quotas match." : "There are no quotas."),
    columns: [
      { title: "For", kind: "wide", cell: (quota) => whose(quota.entity) },
      ...LIMITS.map(({ key, title, show }) => ({ title, num: true, cell: ({ limits }) => (key in limits ? show(limits[key]) : h("span", { class: "faint" }, "–")) })),
      actions(["Edit", (quota) => edit(shell, quota)], ["Remove", (quota) => drop(shell, quota), "danger"]),
    ],
    async load(query, signal) {
      const { quotas: rows, page, may_alter } = await get("/quotas", query, signal);
      return { rows, page, mayCreate: may_alter, summary: `${plural(page.total, "quota")}. Each broker applies the limits separately.` };
    },
  });
}

function edit(shell, quota) {
  const kind = choice("kind", ENTITIES, { onchange: adapt });
  const names = h("div", { class: "pair", hidden: Boolean(quota) });
  const numbers = h("div", { class: "pair" });
  const types = () => (quota ? Object.keys(quota.entity) : kind.value.split(" "));
  const limits = () => LIMITS.filter((limit) => Boolean(limit.isOfAddress) === types().includes("ip"));
  function adapt() {
    fill(names, types().map((type) => field(TYPES[type].replace(/^./, (first) => first.toUpperCase()), h("input", { type: "text", name: type, placeholder: "default", spellcheck: "false" }), "Leave empty to set the default.")));
    fill(numbers, limits().map(({ key, title, unit }) => field(title, h("input", { type: "number", name: key, min: 0, step: "any", placeholder: "not set", value: quota?.limits[key] }), unit)));
  }
  adapt();
  return changeWith(shell, "The quota was saved.", {
    title: quota ? ["Quota for ", whose(quota.entity)] : "Add a quota",
    action: "Save",
    fields: [quota ? null : field("For", kind), names, numbers],
    submit({ elements }) {
      const entity = quota?.entity ?? Object.fromEntries(types().map((type) => [type, elements[type].value.trim() || null]));
      const filled = limits().map(({ key }) => key).filter((key) => elements[key].value !== "");
      if (!quota && filled.length === 0) throw new Error("Enter at least one limit.");
      return put("/quotas", { entity, set: Object.fromEntries(filled.map((key) => [key, Number(elements[key].value)])), unset: Object.keys(quota?.limits ?? {}).filter((key) => !filled.includes(key)) });
    },
  });
}

function drop(shell, { entity, limits }) {
  return changeWith(shell, "The quota was removed.", {
    title: "Remove this quota?",
    action: "Remove",
    danger: true,
    fields: [h("p", {}, whose(entity)), h("p", { class: "soft" }, "If there is a more general quota, it applies instead.")],
    submit: () => put("/quotas", { entity, unset: Object.keys(limits) }),
  });
}
