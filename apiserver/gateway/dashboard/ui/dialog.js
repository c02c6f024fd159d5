// Modal dialogs and toasts.

import { fill, h } from "./dom.js";
import { refreshPanels } from "./panel.js";
import { button } from "./parts.js";
import { errorNotice, notice } from "./states.js";

const TOAST_MS = 5000;
const TOAST_LIMIT = 4;

/**
 * Shows a modal dialog until it is closed or the user navigates.
 * @param {string} label
 * @param {string} style
 * @param {Child[]} content
 */
export function modal(label, style, ...content) {
  const dialog = h("dialog", { class: style, "aria-label": label, closedby: "any" }, ...content);
  const closed = new AbortController();
  dialog.addEventListener("close", () => {
    closed.abort();
    dialog.remove();
  });
  addEventListener("hashchange", () => dialog.close(), {
    signal: closed.signal,
  });
  document.body.append(dialog);
  dialog.showModal();
  return { dialog, signal: closed.signal };
}

/**
 * Asks before an action. The dialog stays open and shows the error if the action fails.
 * @param {object} options
 * @param {string} options.title
 * @param {string} options.action The label of the confirming button.
 * @param {boolean} [options.danger]
 * @param {boolean} [options.wide]
 * @param {Child[]} options.content
 * @param {(signal: AbortSignal) => Promise<string>} options.run Returns the message for the toast, if any.
 */
export function confirm({ title, action, danger, wide, content, run }) {
  const problem = h("div");
  const submit = h("button", { class: `button ${danger ? "danger solid" : "primary"}` }, action);
  const cancel = button("Cancel", () => dialog.close());
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    submit.disabled = true;
    fill(problem);
    try {
      const message = await run(signal);
      if (message) toast(message);
      refreshPanels();
      dialog.close();
    } catch (error) {
      fill(problem, errorNotice(error));
      submit.disabled = false;
    }
  };
  const body = h("div", { class: "body" }, ...content, problem);
  const form = h("form", { onsubmit }, h("h2", {}, title), body, h("footer", {}, cancel, submit));
  const { dialog, signal } = modal(title, wide ? "wide" : "", form);
  ([...body.querySelectorAll("input")].find((input) => input.type === "number") ?? (danger ? cancel : submit)).focus();
}

/**
 * @param {string} message
 * @param {Tone} tone
 */
export function toast(message, tone = "good") {
  const area = document.querySelector(".toasts") ?? document.body.appendChild(h("div", { class: "toasts" }));
  const element = area.appendChild(notice(tone, message));
  if (area.childElementCount > TOAST_LIMIT) area.firstElementChild?.remove();
  setTimeout(() => element.remove(), TOAST_MS);
}
