// Asks for a token when a node wants one, and tells the page whose it is.

import { enter, field, get, h, notice, pass, show } from "./kit.js";

const blind = (caller) =>
  !caller.scopes.includes("watch") && `The token ${caller.name} may not look: this page takes the scope read or watch.`;

function form(reason) {
  const errors = h("div", { role: "alert" }, reason && notice(reason)),
    token = field("Token", { type: "password", placeholder: "apus_…", required: true });
  async function submit(event) {
    event.preventDefault();
    const text = token.lastChild.value.trim();
    const wrong = /^apus_[\w.-]+$/.test(text)
      ? await get("/api/whoami", null, text).then(blind, (error) => error.detail)
      : "A token is one word that begins with apus_.";
    if (wrong) return show(errors, notice(wrong));
    enter(text);
  }
  document.querySelector("dialog")?.close();
  document.body.classList.add("locked");
  document.body.append(
    h(
      "main.login",
      h(
        "form.card",
        { on: { submit } },
        h("h1", "This cluster wants a token"),
        token,
        errors,
        h("button.primary", { type: "submit" }, "Sign in"),
        h(
          "p.second",
          h("code", "apus token link"),
          " prints an address that signs you in. The token stays in this tab, until you close it.",
        ),
      ),
    ),
  );
  token.lastChild.focus();
}

export function login() {
  // Without a token there is nothing wrong to tell of.
  pass.refused = (reason) => {
    if (!pass.locked) form(pass.token && reason);
    pass.locked = true;
  };
  if (pass.token) {
    get("/api/whoami").then((caller) => {
      if (blind(caller)) return pass.refused(blind(caller));
      pass.name = caller.name;
      document.body.classList.toggle("guest", !caller.scopes.includes("submit"));
    }, () => {});
  }
}
