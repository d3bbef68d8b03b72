// A page that is one list, which the server searches and cuts into pages.

import { form, toast } from "./dialog.js";
import { debounced, h, fill } from "./dom.js";
import { pager, table } from "./table.js";

/** `load(query, signal)` gives {rows, page, summary, mayCreate}; `empty(query)` says why there are no rows. `create` is {title, run},
    and `flag` names a parameter that gets a checkbox. */
export function listing({ query: first, shell }, { title, searches, columns, open, empty, load, create, flag }) {
  let page = null;
  let current = first;
  const change = (changes) => shell.go({ ...current, page: "", ...changes });
  const go = (number) => change({ page: number > 1 ? String(number) : "" });
  const sub = h("div", { class: "sub" }, "\u00a0");
  const search = h("input", { type: "search", placeholder: `Search ${searches}  ( / )`, "aria-label": `Search ${searches}`, value: first.search ?? "", maxlength: 249,
    oninput: debounced(180, () => search.isConnected && change({ search: search.value.trim() })) });
  const check = flag && h("label", { class: "check" }, h("input", { type: "checkbox", checked: first[flag] === "true", onchange: (event) => change({ [flag]: event.target.checked }) }), flag);
  const button = create && h("button", { class: "button first", type: "button", hidden: true, title: `${create.title} (c)`, onclick: () => create.run() }, create.title);
  const foot = h("div");
  const list = table({ caption: title, columns, open, empty: () => empty(current) });
  return {
    title,
    element: h("div", {},
      h("div", { class: "head" }, h("div", { class: "grow" }, h("h1", {}, title), sub), h("div", { class: "tools" }, search, check, button)),
      h("section", { class: "panel" }, list.element, foot)),
    every_ms: 0,
    key(event) {
      if (event.key === "c" && button && !button.hidden) create.run();
      else if (event.key === "n" && page && page.page < page.pages) go(page.page + 1);
      else if (event.key === "p" && page && page.page > 1) go(page.page - 1);
      else return list.key(event);
      return true;
    },
    async update(query, signal) {
      current = query;
      const found = await load(query, signal);
      page = found.page;
      if (button) button.hidden = !found.mayCreate;
      fill(sub, found.summary);
      list.update(found.rows.map((row) => ({ ...row, may_alter: found.mayCreate })));
      fill(foot, pager(page, go));
    },
  };
}

/** The last column, for users who may change rows: a button for each [title, run(row), kind]. */
export function actions(...all) {
  const button = (row) => ([title, run, kind = ""]) => h("button", { class: `button small ${kind}`, type: "button", onclick: () => run(row) }, title);
  return { title: "", num: true, cell: (row) => (row.may_alter ? h("span", { class: "actions" }, all.map(button(row))) : null) };
}

/** Opens a form; if it succeeds, says so and has the page look again. */
export async function changeWith(shell, success, options) {
  if (!(await form(options))) return;
  toast(success);
  shell.look();
}
