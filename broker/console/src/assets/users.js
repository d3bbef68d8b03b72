// Users with SCRAM passwords.

import { get, keepLogin, part, put, remove } from "./api.js";
import { field } from "./dialog.js";
import { breakable, h } from "./dom.js";
import { plural } from "./format.js";
import { actions, changeWith, listing } from "./listing.js";

export function users(given) {
  const { shell } = given;
  const link = (page, search, title) => h("a", { href: `#/${page}?search=${part(search)}` }, title);
  return listing(given, {
    title: "Users",
    searches: "users",
    create: { title: "Add user", run: () => setPassword(shell) },
    empty: (query) => (query.search ? "No users match." : "There are no users with SCRAM passwords."),
    columns: [
      { title: "User", kind: "name", cell: (user) => breakable(user.name) },
      { title: "Mechanisms", kind: "tags", minor: true, cell: (user) => user.mechanisms.map((one) => [h("span", { class: "tag", title: plural(one.iterations, "iteration") }, one.mechanism), " "]) },
      { title: "See also", minor: true, cell: (user) => [link("acls", `User:${user.name}`, "ACLs"), " · ", link("quotas", user.name, "Quotas")] },
      actions(["Set password", (user) => setPassword(shell, user)], ["Delete", (user) => drop(shell, user), "danger"]),
    ],
    async load(query, signal) {
      const { users: rows, page, may_alter } = await get("/users", query, signal);
      return { rows, page, mayCreate: may_alter, summary: `${plural(page.total, "user")} with SCRAM passwords. Users of PLAIN, OAUTHBEARER and certificates are not listed.` };
    },
  });
}

function setPassword(shell, user) {
  const secret = (name, autofocus) => h("input", { type: "password", name, required: true, autocomplete: "new-password", autofocus });
  return changeWith(shell, user ? `${user.name} has a new password.` : "The user was added.", {
    title: user ? `Set the password for ${user.name}` : "Add a user",
    action: user ? "Set password" : "Add",
    fields: [
      user ? null : field("Name", h("input", { type: "text", name: "user", required: true, autofocus: true, autocomplete: "off", spellcheck: "false" })),
      h("div", { class: "pair" }, field("Password", secret("password", Boolean(user))), field("Confirm password", secret("again"))),
      isSecureContext ? null : h("p", { class: "soft" }, "This connection is not encrypted. If you do not trust the network, use “ottla user add”, which does not send the password."),
    ],
    async submit({ elements }) {
      const [name, password] = [user?.name ?? elements.user.value.trim(), elements.password.value];
      if (password !== elements.again.value) throw new Error("The passwords do not match.");
      await put(`/users/${part(name)}`, { password, create_only: !user });
      // The next request would still carry the old one.
      if (user && shell.session().signed_in && shell.session().principal === `User:${name}`) keepLogin(name, password);
    },
  });
}

function drop(shell, user) {
  return changeWith(shell, `${user.name} was deleted.`, {
    title: `Delete ${user.name}?`,
    action: "Delete",
    danger: true,
    fields: h("p", {}, "This user will no longer be able to sign in with SCRAM. The user's ACLs and quotas remain."),
    submit: () => remove(`/users/${part(user.name)}`),
  });
}
