// The sign-in page.

import { ApiError } from "../client/http.js";
import { signIn } from "../client/user.js";
import { fill, h } from "../ui/dom.js";
import { command } from "../ui/parts.js";
import { errorNotice, notice } from "../ui/states.js";

/**
 * @param {string} reason Why the user has to sign in; may be empty.
 * @param {() => void} onSignedIn
 */
export function signInView(reason, onSignedIn) {
  const message = h("div", {}, reason && notice("busy", reason));
  const input = h("input", {
    id: "token",
    type: "password",
    autocomplete: "off",
    required: true,
    autofocus: true,
    placeholder: "Paste a bearer token",
  });
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    try {
      await signIn({ token: input.value.trim() });
      onSignedIn();
    } catch (error) {
      const isRejected = ApiError.from(error).code === 401;
      fill(
        message,
        isRejected ? notice("bad", "The cluster does not accept this token. It may have expired.") : errorNotice(error),
      );
    }
  };
  const form = h(
    "form",
    { class: "card sign-in", onsubmit },
    h("img", { src: "icon.svg", alt: "" }),
    h("h1", {}, "Sign in to Kubus"),
    message,
    h("p", { class: "muted" }, "Run this in a terminal to sign in with the permissions of your kubeconfig:"),
    command("kubus dashboard"),
    h("div", { class: "divider" }, "or"),
    h("label", { for: "token" }, "Token"),
    input,
    h("button", { class: "button primary" }, "Sign in"),
    h("small", { class: "muted" }, "For a service account: ", h("code", {}, "kubus create token NAME")),
  );
  return h("main", { class: "centered" }, form);
}
