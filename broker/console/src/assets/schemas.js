// The schema registry: its subjects, and of one subject the versions side by side and who uses them.

import { get, part } from "./api.js";
import { choice } from "./dialog.js";
import { difference } from "./difference.js";
import { breakable, h, fill, path } from "./dom.js";
import { count, indented, plural, schemaType } from "./format.js";
import { listing } from "./listing.js";

const DEMANDS = { BACKWARD: "must be able to read data written with", FORWARD: "must write data that can be read with", FULL: "must be able to exchange data in both directions with" };

/** What a compatibility level demands. */
function meaning(level) {
  const [direction, isTransitive] = level.split("_");
  return direction in DEMANDS ? `A new version ${DEMANDS[direction]} ${isTransitive ? "all earlier versions" : "the latest version"}.` : "New versions are not checked.";
}

const level = (about) => [h("span", { class: about.inherited ? "tag" : "tag accent", title: meaning(about.compatibility) }, about.compatibility), about.inherited ? h("span", { class: "faint minor" }, " inherited") : null];
const deleted = (one) => (one.deleted ? [" ", h("span", { class: "tag warn" }, "deleted")] : null);
const topicLink = (topic) => h("a", { href: path("topics", topic, "messages") }, breakable(topic));
const versionLink = (one) => [h("a", { href: `${path("schemas", one.subject)}?version=${one.version}` }, breakable(one.subject)), h("span", { class: "soft" }, ` version ${one.version}`)];
const lines = (items, show) => (items.length === 0 ? h("span", { class: "faint" }, "none") : h("ul", { class: "plain" }, items.map((item) => h("li", {}, show(item)))));
const facts = (rows) => rows.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]);

export function schemas(given) {
  return listing(given, {
    title: "Schemas",
    searches: "subjects",
    flag: "deleted",
    open: (one) => (location.hash = path("schemas", one.subject)),
    empty: (query) => (query.search || query.id ? "No subjects match." : "There are no schemas to show. Producers register them, or you can use “ottla schema register”."),
    columns: [
      { title: "Subject", kind: "name", cell: (one) => [h("a", { href: path("schemas", one.subject), title: one.subject }, breakable(one.subject)), deleted(one)] },
      { title: "Type", cell: (one) => schemaType(one.type) },
      { title: "Latest version", num: true, cell: (one) => count(one.version) },
      { title: "ID", num: true, minor: true, cell: (one) => one.id },
      { title: "Compatibility", minor: true, cell: level },
      { title: "Topic", minor: true, cell: (one) => (one.topic ? topicLink(one.topic) : h("span", { class: "faint" }, "–")) },
    ],
    async load(query, signal) {
      const { subjects: rows, page } = await get("/schemas", query, signal);
      return { rows, page, summary: [plural(page.total, "subject"), query.search ? ` with “${query.search}”` : "", query.id ? [` with schema ID ${query.id} · `, h("a", { href: "#/schemas" }, "show all")] : null] };
    },
  });
}

/** A version as it is compared. Two versions can have the same schema and differ in what comes with it. */
function text(version) {
  const extras = [["References", version.references.length > 0 && version.references], ["Metadata", version.metadata], ["Rules", version.rule_set]].filter(([, value]) => value);
  return [version.type === "PROTOBUF" ? version.schema.trimEnd() : indented(version.schema), ...extras.map(([name, value]) => `// ${name}\n${indented(JSON.stringify(value))}`)].join("\n\n");
}

export function subject({ name, shell }) {
  const sub = h("div", { class: "sub" }, "\u00a0");
  const [settings, users] = [h("dl", { class: "facts" }), h("dl", { class: "facts" })];
  const [shown, compared] = [choice("version", [], { onchange: () => shell.go({ version: shown.value }) }), choice("against", [], { onchange: () => shell.go({ version: shown.value, against: compared.value }) })];
  const changes = h("span", { class: "end" });
  const body = h("div", {}, h("div", { class: "loading" }, "Loading…"));
  const panel = (title, content) => h("section", { class: "panel span-6" }, h("header", {}, h("h2", {}, title)), h("div", { class: "body" }, content));
  const caption = (one) => h("div", {}, h("b", {}, `Version ${one.version}`), h("span", { class: "soft" }, ` · ID ${one.id}`), deleted(one));
  return {
    title: name,
    element: h("div", {},
      h("div", { class: "head" }, h("div", { class: "grow" }, h("div", { class: "crumb" }, h("a", { href: "#/schemas" }, "Schemas")), h("h1", {}, name), sub)),
      h("div", { class: "grid" }, panel("Settings", settings), panel("Where this version is used", users)),
      h("section", { class: "panel" }, h("header", {}, h("h2", {}, "Versions"), h("label", { class: "check" }, "Show", shown), h("label", { class: "check" }, "compared with", compared), changes), body)),
    every_ms: 0,
    async update(query, signal) {
      const about = await get(`/schemas/${part(name)}`, query, signal);
      const { version, against } = about;
      const options = (chosen) => about.versions.toReversed().map((one) => h("option", { value: one.version, selected: one.version === chosen?.version }, `version ${one.version}`, one.deleted ? " (deleted)" : ""));
      fill(sub, schemaType(version.type), ` · ${plural(about.versions.length, "version")}`);
      fill(shown, options(version));
      fill(compared, h("option", { value: "0" }, "nothing"), options(against));
      fill(settings, facts([["Compatibility", [level(about), h("p", { class: "soft" }, meaning(about.compatibility))]], ["Mode", about.mode], ["Refers to", lines(version.references, versionLink)]]));
      fill(users, facts([["Topics", lines(about.topics, topicLink)], ["Referred to by", lines(about.referenced_by, versionLink)], ["Also registered as", lines(about.also_in, versionLink)]]),
        about.more_users ? facts([["", h("span", { class: "soft" }, "There are more than this page can show.")]]) : null);
      const { element, added, removed } = difference(against ? text(against) : undefined, text(version));
      fill(changes, against ? `${plural(added, "line")} added, ${count(removed)} removed` : "");
      fill(body, h("div", { class: "captions" }, against ? caption(against) : null, caption(version)), element);
    },
  };
}
