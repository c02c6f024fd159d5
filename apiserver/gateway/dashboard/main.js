// The entry point: signs in, loads discovery and starts the shell.

import { discover } from "./client/discovery.js";
import { ApiError, events, sleep } from "./client/http.js";
import { forget, SESSION_KEY } from "./client/session.js";
import { signIn, whoAmI } from "./client/user.js";
import { loadReferences } from "./model/relations.js";
import { route, setParameters } from "./shell/router.js";
import { startShell } from "./shell/shell.js";
import { applyTheme } from "./shell/theme.js";
import { h } from "./ui/dom.js";
import { failure } from "./ui/states.js";
import { signInView } from "./views/sign-in.js";

const RETRY_MS = 2000;
const ENDED = "Your session has ended. Sign in again to continue.";

let running = new AbortController();
let shownUser = "";

/** Stops whatever the page does, and returns the signal for what comes next. */
function reset() {
  running.abort();
  running = new AbortController();
  return running.signal;
}

/** @param {string} notice */
function showSignIn(notice) {
  reset();
  shownUser = "null";
  document.title = "Sign in · Kubus";
  document.body.replaceChildren(signInView(notice, start));
}

async function start() {
  const signal = reset();
  const ticket = route().parameters.get("ticket");
  // The ticket leaves the address bar and the tab's history before anything else happens.
  setParameters({ ticket: "" });
  try {
    if (ticket) await signIn({ ticket });
  } catch (error) {
    return showSignIn(ApiError.from(error).sentence);
  }
  while (!signal.aborted) {
    try {
      const user = await whoAmI();
      if (!user) return showSignIn(forget() ? ENDED : "");
      await Promise.all([discover(), loadReferences()]);
      if (signal.aborted) return;
      const ended = () => showSignIn(forget() ? ENDED : "");
      events.addEventListener("unauthorized", ended, { signal });
      shownUser = JSON.stringify(user);
      return startShell(user, signal);
    } catch (error) {
      document.body.replaceChildren(h("main", { class: "centered" }, failure(error)));
      await sleep(RETRY_MS, signal);
    }
  }
}

applyTheme();
addEventListener("hashchange", () => route().parameters.has("ticket") && start());
// Another tab signed in or out. If the user is the same, this one keeps its unsaved edits and its terminal.
addEventListener("storage", async ({ key }) => {
  if (key === SESSION_KEY && JSON.stringify(await whoAmI().catch(() => null)) !== shownUser) start();
});
start();
