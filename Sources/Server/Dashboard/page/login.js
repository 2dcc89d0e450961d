// The sign-in form, and the lookup of the token's name and scopes.

import { auth, field, get, h, notice, render, setToken } from "./common.js";

const scopeError = (caller) =>
  !caller.scopes.includes("watch") &&
  `The token ${caller.name} cannot open the dashboard, which requires the read or watch scope.`;

function showLoginForm(reason) {
  const errors = h("div", { role: "alert" }, reason && notice(reason)),
    token = field("API token", { type: "password", placeholder: "apus_…", required: true });
  async function submit(event) {
    event.preventDefault();
    const text = token.lastChild.value.trim();
    const problem = /^apus_[\w.-]+$/.test(text)
      ? await get("/api/whoami", null, text).then(scopeError, (error) => error.detail)
      : "An API token starts with apus_ and contains no spaces.";
    if (problem) return render(errors, notice(problem));
    setToken(text);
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

export function setUpLogin() {
  // On the first visit there is no token yet, so the form shows no error.
  auth.onRejected = (reason) => {
    if (!auth.locked) showLoginForm(auth.token && reason);
    auth.locked = true;
  };
  if (auth.token) {
    get("/api/whoami").then((caller) => {
      if (scopeError(caller)) return auth.onRejected(scopeError(caller));
      Object.assign(auth, { name: caller.name, caller });
      for (const scope of ["submit", "admin"]) {
        document.body.classList.toggle(`lacks-${scope}`, !caller.scopes.includes(scope));
      }
    }, () => {});
  }
}
