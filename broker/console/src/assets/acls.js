// ACLs: who may do what, and from where.

import { get, post, remove } from "./api.js";
import { choice, field } from "./dialog.js";
import { breakable, h, fill } from "./dom.js";
import { plural } from "./format.js";
import { actions, changeWith, listing } from "./listing.js";

/** The operations that mean something for each type of resource, besides "all". */
const OPERATIONS = {
  topic: ["read", "write", "describe", "create", "delete", "alter", "describe-configs", "alter-configs"],
  group: ["read", "describe", "delete", "describe-configs", "alter-configs"],
  cluster: ["describe", "create", "alter", "describe-configs", "alter-configs", "idempotent-write", "cluster-action"],
  "transactional-id": ["write", "describe", "two-phase-commit"],
  "delegation-token": ["describe"],
  user: ["create-tokens", "describe-tokens"],
};
const CLUSTER_NAME = "kafka-cluster";

const any = (text) => h("span", { class: "soft" }, text);
const resource = (acl) => [any(`${acl.resource_type} `), breakable(acl.resource_name), acl.pattern === "prefixed" ? any(" and all names that start with it") : null];

export function acls(given) {
  const { shell } = given;
  return listing(given, {
    title: "ACLs",
    searches: "ACLs",
    create: { title: "Add ACL", run: () => add(shell) },
    empty: (query) => (!shell.session().authorizer ? "This cluster has no authorizer, so everyone can do everything." : query.search ? "No ACL contains this text." : "There are no ACLs."),
    columns: [
      { title: "User", kind: "name", cell: (acl) => (acl.principal === "User:*" ? any("everybody") : breakable(acl.principal)) },
      { title: "From", kind: "mono", cell: (acl) => (acl.host === "*" ? any("any address") : acl.host) },
      { title: "Rule", cell: (acl) => h("span", { class: `tag ${acl.permission === "deny" ? "bad" : "good"}` }, acl.permission) },
      { title: "Operation", cell: (acl) => acl.operation },
      { title: "Resource", kind: "wide", cell: resource },
      actions(["Remove", (acl) => drop(shell, acl), "danger"]),
    ],
    async load(query, signal) {
      if (!(await shell.known()).authorizer) return { rows: [], page: { page: 1, pages: 1, size: 50, total: 0 }, summary: "\u00a0" };
      const { acls: rows, page, may_alter } = await get("/acls", query, signal);
      return { rows, page, mayCreate: may_alter, summary: [plural(page.total, "ACL"), query.search ? ` with “${query.search}”` : "", ". Deny ACLs take precedence over Allow ACLs."] };
    },
  });
}

function add(shell) {
  const text = (name, properties) => h("input", { type: "text", name, required: true, spellcheck: "false", autocomplete: "off", ...properties });
  const type = choice("type", Object.keys(OPERATIONS), { onchange: adapt });
  const name = text("resource", { placeholder: "* for all" });
  const pattern = choice("pattern", [["literal", "exactly this name"], ["prefixed", "names that start with it"]]);
  const named = h("div", { class: "pair" }, field("Name", name), field("Applies to", pattern));
  const operations = h("div", { class: "choices", role: "group", "aria-label": "Operations" });
  function adapt() {
    named.hidden = name.disabled = type.value === "cluster";
    fill(operations, [...OPERATIONS[type.value], "all"].map((word) => h("label", { class: "check" }, h("input", { type: "checkbox", value: word }), word)));
  }
  adapt();
  return changeWith(shell, "The ACL was added.", {
    title: "Add an ACL",
    action: "Add",
    fields: [
      h("div", { class: "pair" }, field("User", text("principal", { autofocus: true, placeholder: "User:alice" }), "User:* means everybody."), field("From", text("host", { value: "*" }), "An IP address, or * for any.")),
      h("div", { class: "pair" }, field("Rule", choice("permission", ["allow", "deny"])), field("Resource", type)),
      named, h("div", { class: "field" }, "Operations", operations),
    ],
    submit({ elements }) {
      const principal = elements.principal.value.trim();
      const chosen = [...operations.querySelectorAll(":checked")].map((box) => box.value);
      if (chosen.length === 0) throw new Error("Choose at least one operation.");
      return post("/acls", {
        principal: principal.includes(":") ? principal : `User:${principal}`, host: elements.host.value.trim(), permission: elements.permission.value, operations: chosen,
        resource_type: type.value, resource_name: named.hidden ? CLUSTER_NAME : name.value.trim(), pattern: named.hidden ? "literal" : pattern.value,
      });
    },
  });
}

function drop(shell, { may_alter: _, ...acl }) {
  const facts = [["User", acl.principal], ["From", acl.host === "*" ? "any address" : acl.host], ["Rule", `${acl.permission} ${acl.operation}`], ["Resource", resource(acl)]];
  return changeWith(shell, "The ACL was removed.", {
    title: "Remove this ACL?",
    action: "Remove",
    danger: true,
    fields: [h("dl", { class: "facts" }, facts.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)])), h("p", { class: "soft" }, "This also affects clients that are already connected.")],
    submit: () => remove("/acls", acl),
  });
}
