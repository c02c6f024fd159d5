// A shell in a container, over the exec subresource.

import { kindById } from "../../client/discovery.js";
import { openSocket, url } from "../../client/http.js";
import { Live } from "../../client/live.js";
import { can } from "../../client/user.js";
import { containerNames, podsOf } from "../../model/selector.js";
import { keep, kept, TERMINAL_LIMIT } from "../../terminal/kept.js";
import { Terminal } from "../../terminal/view.js";
import { fill, h, successive, update } from "../../ui/dom.js";
import { badge, button, select } from "../../ui/parts.js";
import { failure, loading, state } from "../../ui/states.js";

const [STDIN, ERROR, RESIZE] = [0, 3, 4];
const SHELL = ["sh", "-c", "export TERM=xterm-256color; command -v bash >/dev/null && exec bash; exec sh"];
/** Containers offered for a large workload. */
const CHOICE_LIMIT = 200;

/** @param {ObjectContext} context */
export function terminalTab({ object, signal }) {
  const { namespace, uid = "" } = object.metadata;
  const [chooser, status, screen] = [
    h("span"),
    h("span", { class: "spacer" }),
    h("div", { class: "screen" }, loading()),
  ];
  const nextSession = successive(signal);
  /** The pod and container, separated by a slash. */
  let chosen = "";

  const show = (/** @type {import("../../terminal/kept.js").Kept} */ terminal) => {
    chosen = terminal.choice;
    fill(status, terminal.status);
    fill(screen, terminal.element);
    requestAnimationFrame(() => {
      terminal.element.scrollTop = terminal.element.scrollHeight;
      terminal.element.querySelector("textarea")?.focus({ preventScroll: true });
    });
  };
  const earlier = kept.get(uid);
  if (earlier) show(earlier);
  // A shell that was never typed into, or whose end was seen, is not worth keeping.
  signal.addEventListener("abort", () => {
    const own = kept.get(uid);
    if (own && (!own.element.dataset.used || own.status.textContent === "Closed")) own.stop.abort();
  });

  const connect = async () => {
    const [[pod, container], sessionSignal] = [chosen.split("/"), nextSession()];
    kept.get(uid)?.stop.abort();
    const isAllowed = await can({
      verb: "create",
      resource: "pods",
      subresource: "exec",
      namespace,
      name: pod,
    });
    if (sessionSignal.aborted) return;
    if (!isAllowed)
      return void fill(
        screen,
        state("lock", "You do not have access", `A terminal needs permission to create pods/exec in ${namespace}.`),
      );
    if (kept.size >= TERMINAL_LIMIT)
      return void fill(
        screen,
        state(
          "terminal",
          `${TERMINAL_LIMIT} terminals are open`,
          "Close one in the sidebar, then start a new session.",
        ),
      );
    const address = url(`/api/v1/namespaces/${namespace}/pods/${pod}/exec`, {
      container,
      stdin: true,
      stdout: true,
      tty: true,
    });
    const command = SHELL.map((word) => `&command=${encodeURIComponent(word)}`).join("");
    const [stop, word] = [new AbortController(), h("span")];
    const element = session(address + command, stop.signal, (text, tone) => fill(word, badge(text, tone)));
    for (const name of ["keydown", "paste", "input"])
      element.addEventListener(name, () => Object.assign(element.dataset, { used: "1" }));
    const terminal = { choice: chosen, href: location.hash, element, status: word, stop };
    keep(uid, terminal);
    show(terminal);
  };
  const choose = (/** @type {string} */ choice) => {
    chosen = choice;
    connect();
  };
  const offer = (/** @type {Live} */ { objects, error }) => {
    const running = objects
      .filter(({ metadata }) => !metadata.deletionTimestamp)
      .flatMap((pod) => {
        const states = ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"].flatMap(
          (field) => pod.status?.[field] ?? [],
        );
        return containerNames(pod)
          .filter((name) => states.some((one) => one.name === name && one.state?.running))
          .map((name) => `${pod.metadata.name}/${name}`);
      });
    if (!chosen && running.length > 0) choose(running[0]);
    if (!chosen)
      fill(
        screen,
        error ? failure(error) : state("terminal", "No running container", "The terminal opens as soon as one starts."),
      );
    const choices = [...new Set([...running.slice(0, CHOICE_LIMIT), chosen])].filter(Boolean);
    update(chooser, choices, () => [
      chosen &&
        select(
          "Container",
          choices.map((choice) => [choice, choice.replace("/", " / ")]),
          chosen,
          choose,
        ),
    ]);
  };
  const [pods, selection] = [kindById("pods"), podsOf(object)];
  if (pods && selection) new Live(pods, selection, signal, offer);
  const toolbar = h(
    "div",
    { class: "toolbar" },
    chooser,
    status,
    h("span", { class: "muted" }, "Shift+Esc leaves the terminal"),
    button("New session", () => chosen && connect(), { icon: "restart" }),
  );
  return h("div", { class: "card grow" }, toolbar, screen);
}

/**
 * Connects a new terminal to a new process, and returns the terminal's element.
 * @param {string} address
 * @param {AbortSignal} signal
 * @param {(text: string, tone: Tone) => void} onStatus
 */
function session(address, signal, onStatus) {
  const [socket, decoder] = [openSocket(address, "v4.channel.k8s.io"), new TextDecoder()];
  const send = (/** @type {number} */ channel, /** @type {string} */ text) => {
    if (socket.readyState === WebSocket.OPEN)
      socket.send(new TextEncoder().encode(String.fromCharCode(channel) + text));
  };
  const resize = () => send(RESIZE, JSON.stringify({ Width: terminal.columns, Height: terminal.rows }));
  const terminal = new Terminal(signal, (text) => send(STDIN, text), resize);
  let ending = "Could not start a shell. The container may have no sh; try kubus debug.";
  onStatus("Connecting", "busy");
  socket.addEventListener("open", () => {
    ending = "The connection was lost.";
    onStatus("Connected", "good");
    resize();
    terminal.focus();
  });
  socket.addEventListener("message", ({ data }) => {
    const bytes = new Uint8Array(data);
    if (bytes[0] !== ERROR) terminal.write(decoder.decode(bytes.subarray(1), { stream: true }));
    else if (bytes.length > 1)
      ending = JSON.parse(new TextDecoder().decode(bytes.subarray(1))).message || "The shell has exited.";
  });
  socket.addEventListener("close", () => {
    onStatus("Closed", "neutral");
    if (signal.aborted) return;
    terminal.write(`\r\n\x1b[0;90m${ending}\x1b[0m\r\n`);
  });
  signal.addEventListener("abort", () => socket.close());
  return terminal.element;
}
