// The frame around every view, and the choice of the view for an address.

import { discover, kindById } from "../client/discovery.js";
import { poll, sleep } from "../client/http.js";
import { session } from "../client/session.js";
import { sampleUsage } from "../client/usage.js";
import { signOut } from "../client/user.js";
import { keptTerminals } from "../terminal/kept.js";
import { fill, h, successive } from "../ui/dom.js";
import { icon } from "../ui/icons.js";
import { button, refreshAges } from "../ui/parts.js";
import { failure, loading, state } from "../ui/states.js";
import { backupsView } from "../views/backups.js";
import { certificatesView } from "../views/certificates.js";
import { createView } from "../views/create.js";
import { historyView } from "../views/history.js";
import { hostsView } from "../views/hosts.js";
import { kindsView } from "../views/kinds.js";
import { listView } from "../views/list.js";
import { notificationsView } from "../views/notifications/page.js";
import { objectView } from "../views/object/page.js";
import { overview } from "../views/overview.js";
import { problemsView } from "../views/problems.js";
import { searchView } from "../views/search/page.js";
import { connectionBanner } from "./connection.js";
import { listenForKeys, showShortcuts } from "./keys.js";
import { navigation } from "./navigation.js";
import { openNamespacePicker, openPalette } from "./palette.js";
import { href, namespace, onNavigate, route } from "./router.js";
import { toggleTheme } from "./theme.js";

/** How often discovery is loaded again, so that new CRDs appear. */
const DISCOVERY_MS = 20_000;

/** @type {Map<string, (signal: AbortSignal) => HTMLElement>} */
const PAGES = new Map([
  ["", overview],
  ["backups", backupsView],
  ["certificates", certificatesView],
  ["create", createView],
  ["history", historyView],
  ["hosts", hostsView],
  ["kinds", kindsView],
  ["logs", searchView],
  ["notifications", notificationsView],
  ["problems", problemsView],
]);

/**
 * @param {import("../client/user.js").User} user
 * @param {AbortSignal} signal
 */
export function startShell(user, signal) {
  const frame = h("div", { class: "frame" });
  const nav = h("nav", { "aria-label": "Main" });
  const main = h("main", { tabindex: -1 });
  const selected = h("span");
  const nextView = successive(signal);
  const navigate = async () => {
    const viewSignal = nextView();
    selected.textContent = namespace() || "All namespaces";
    frame.classList.remove("menu-open");
    const [id = ""] = route().segments;
    try {
      if (!PAGES.has(id) && !kindById(id)) {
        fill(main, loading());
        await discover();
      }
      if (viewSignal.aborted) return;
      fill(nav, ...navigation());
      fill(main, viewFor(viewSignal));
    } catch (error) {
      fill(main, failure(error));
    }
    if (document.activeElement === document.body) main.focus();
  };
  const header = h(
    "header",
    { class: "top" },
    h(
      "span",
      { class: "narrow" },
      button("Menu", () => frame.classList.toggle("menu-open"), {
        icon: "menu",
        style: "quiet",
        iconOnly: true,
      }),
    ),
    h(
      "button",
      {
        type: "button",
        class: "button namespace",
        title: "Namespace",
        onclick: openNamespacePicker,
      },
      icon("folder"),
      selected,
      icon("down"),
    ),
    h(
      "button",
      {
        type: "button",
        class: "finder",
        "aria-label": "Search",
        onclick: openPalette,
      },
      icon("search"),
      h("span", {}, "Search or jump to…"),
      h("kbd", {}, "Ctrl K"),
    ),
    button("Keyboard shortcuts", showShortcuts, {
      icon: "help",
      style: "quiet",
      iconOnly: true,
    }),
    button("Switch theme", toggleTheme, {
      icon: "theme",
      style: "quiet",
      iconOnly: true,
    }),
    button("Create", () => location.assign(href(["create"])), {
      icon: "plus",
      style: "primary",
    }),
  );
  const account = h(
    "footer",
    { title: `${user.username}\nGroups: ${user.groups?.join(", ")}` },
    h("span", { class: "emblem" }, icon("user")),
    h("span", { class: "user" }, user.username.replace(/^system:serviceaccount:/, "")),
    session() &&
      button("Sign out", signOut, {
        icon: "drain",
        style: "quiet",
        iconOnly: true,
      }),
  );
  const brand = h("div", { class: "brand" }, h("img", { src: "icon.svg", alt: "" }), "Kubus");
  const content = h("div", { class: "content" }, header, connectionBanner(signal), main);
  frame.append(h("aside", {}, brand, nav, keptTerminals(signal), account), content);
  document.body.replaceChildren(frame);

  onNavigate(signal, navigate);
  listenForKeys(signal);
  sampleUsage(signal);
  const clock = setInterval(refreshAges, 1000);
  signal.addEventListener("abort", () => clearInterval(clock));
  const rediscover = async () => (await discover()) && fill(nav, ...navigation());
  sleep(DISCOVERY_MS, signal).then(() => poll(DISCOVERY_MS, signal, rediscover, () => {}));
  navigate();
}

/** @param {AbortSignal} signal */
function viewFor(signal) {
  const [id = "", ...rest] = route().segments;
  const [page, kind] = [PAGES.get(id), kindById(id)];
  // `certificates/shop/web` is an object of a custom resource with that plural.
  if (page && (rest.length === 0 || !kind || id === "problems")) return page(signal);
  if (kind && rest.length === 0) return listView(kind, signal);
  if (kind && rest.length === (kind.namespaced ? 2 : 1)) {
    return objectView(kind, kind.namespaced ? { namespace: rest[0], name: rest[1] } : { name: rest[0] }, signal);
  }
  const problem = kind ? `This is not the address of a ${kind.kind}.` : `The cluster has no kind "${id}".`;
  return state(
    "search",
    "Page not found",
    problem,
    h("a", { class: "button", href: href(["kinds"]) }, "Show all kinds"),
  );
}
