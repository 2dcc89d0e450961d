// Asks for a token when a node wants one, and tells the page whose it is.

import { enter, field, get, h, notice, pass, show } from "./kit.js";

const blind = (caller) =>
  !caller.scopes.includes("watch") &&
  `The token ${caller.name} cannot open the dashboard, which requires the read or watch scope.`;

function form(reason) {
  const errors = h("div", { role: "alert" }, reason && notice(reason)),
    token = field("API token", { type: "password", placeholder: "apus_…", required: true });
  async function submit(event) {
    event.preventDefault();
    const text = token.lastChild.value.trim();
    const wrong = /^apus_[\w.-]+$/.test(text)
      ? await get("/api/whoami", null, text).then(blind, (error) => error.detail)
      : "An API token starts with apus_ and contains no spaces.";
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
        h("h1", "Sign in to Apus"),
        token,
        errors,
        h("button.primary", { type: "submit" }, "Sign in"),
        h(
          "p.second",
          "This cluster requires an API token. You can also run ",
          h("code", "apus tokens link"),
          " to get a sign-in link. The token is kept until you close this tab.",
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
      Object.assign(pass, { name: caller.name, caller });
      for (const scope of ["submit", "admin"]) {
        document.body.classList.toggle(`lacks-${scope}`, !caller.scopes.includes(scope));
      }
    }, () => {});
  }
}
