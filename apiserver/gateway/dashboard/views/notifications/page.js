// The receivers of notifications with their delivery status, and the silences.

import { ApiError } from "../../client/http.js";
import { ADMINS_ONLY, editNotifications, loadNotifications, mayEditNotifications } from "../../client/notifications.js";
import { listObjects, newId, nullOn } from "../../client/objects.js";
import { confirm, toast } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { detailed, panel, records, refreshPanels } from "../../ui/panel.js";
import { badge, button, field, heading, requiring, select } from "../../ui/parts.js";
import { silencesPanel } from "./silences.js";

const FORMATS = ["ntfy", "slack", "alertmanager", "webhook", "heartbeat"];
const SEVERITIES = ["info", "warning", "critical"];
/** @type {[seconds: string, text: string][]} */
const REMINDERS = [
  ["", "None"],
  ["3600", "Every hour"],
  ["14400", "Every 4 hours"],
  ["86400", "Every day"],
];

/** @param {AbortSignal} signal */
export function notificationsView(signal) {
  const mayEdit = mayEditNotifications();
  const table = records(["Receiver", "State", "Server", "Gets", ""], Number.POSITIVE_INFINITY);
  const row = (/** @type {Json} */ receiver) => [
    detailed(h("span", { class: "name" }, receiver.name), receiver.format),
    stateCell(receiver),
    receiver.server,
    receiver.format && routing(receiver),
    h(
      "div",
      { class: "actions" },
      requiring(
        button("Test", () => sendTest(receiver.name)),
        mayEdit,
      ),
      requiring(
        button("Remove", () => askToRemove(receiver.name), { style: "danger" }),
        mayEdit,
      ),
    ),
  ];
  const receivers = panel({
    title: "Receivers",
    aside: requiring(button("Add receiver", askToAdd), mayEdit),
    signal,
    whenForbidden: ADMINS_ONLY,
    load,
    render: (receivers) => [table(receivers, row, "There are no receivers, so problems are recorded but not sent.")],
  });
  return h(
    "div",
    { class: "page" },
    heading("Notifications", "For the whole cluster"),
    receivers,
    silencesPanel(signal, mayEdit),
  );
}

/** @param {AbortSignal} signal */
async function load(signal) {
  const [settings, objects] = await Promise.all([
    loadNotifications(signal).catch(nullOn(403)),
    listObjects("problemreceivers.kubus.io", "", signal),
  ]);
  const statuses = new Map(objects.map(({ metadata, status }) => [metadata.name, status ?? {}]));
  // The role `view` reads the statuses, but not the settings.
  const receivers = settings?.receivers ?? [...statuses].map(([name, { test }]) => ({ name, test }));
  return receivers.map((receiver) => ({ ...receiver, status: statuses.get(receiver.name) }));
}

/** @param {Json} receiver */
function stateCell({ isPending, test, status }) {
  if (isPending || !status) return badge("Pending");
  if (status.isInherited)
    return detailed(
      badge("Off", "busy"),
      "It was restored from another cluster. Set its --url again with kubus notify set.",
    );
  if (status.error) return detailed(badge("Failing"), status.error);
  if (test && test !== status.test) return badge("Testing", "busy");
  if (status.testError) return detailed(badge("Failing"), `The last test failed: ${status.testError}`);
  return detailed(badge("Active"), !test && "Not tested");
}

/** @param {Json} receiver */
function routing({ format, severity, namespaces }) {
  if (format === "heartbeat") return "A request every minute";
  return detailed(
    SEVERITIES.slice(SEVERITIES.indexOf(severity)).join(", "),
    `In ${namespaces.join(", ") || "the whole cluster"}`,
  );
}

/** @param {string} name */
async function sendTest(name) {
  try {
    await editNotifications({ test: { name, id: newId() } });
    toast(`Test requested. The state of ${name} shows the result.`, "neutral");
    refreshPanels();
  } catch (error) {
    toast(ApiError.from(error).sentence, "bad");
  }
}

/** @param {string} name */
function askToRemove(name) {
  const run = async () => {
    await editNotifications({ remove: { name } });
    return `Receiver ${name} removed`;
  };
  const content = [h("p", {}, "It gets no more messages. To add it again, you need its URL and token.")];
  confirm({ title: `Remove ${name}?`, action: "Remove", danger: true, content, run });
}

function askToAdd() {
  const name = h("input", { required: true });
  const format = select(
    "Type",
    FORMATS.map((value) => [value, value]),
    "",
  );
  const url = h("input", { type: "url", required: true, autocomplete: "off" });
  const token = h("input", { type: "password", autocomplete: "new-password", placeholder: "None" });
  const severity = select(
    "Lowest severity",
    SEVERITIES.map((value) => [value, value]),
    "warning",
  );
  const namespaces = h("input", { placeholder: "The whole cluster" });
  const reminder = select("Reminder", REMINDERS, "");
  const run = async () => {
    const receiver = {
      format: format.value,
      url: url.value,
      token: token.value,
      severity: severity.value,
      namespaces: namespaces.value.split(/[\s,]+/).filter(Boolean),
      remindSeconds: Number(reminder.value) || undefined,
      dashboardUrl:
        format.value === "heartbeat" ? undefined : location.origin + location.pathname.replace(/index\.html$/, ""),
    };
    await editNotifications({ add: { name: name.value, receiver } });
    return `Receiver ${name.value} added. Test it next.`;
  };
  const content = [
    field("Name", name),
    field("Type", format),
    field("URL", url),
    field("Bearer token", token),
    field("Lowest severity", severity),
    field("Namespaces", namespaces),
    field("Reminder", reminder),
    h("small", {}, `Messages link to the dashboard at ${location.host}.`),
  ];
  confirm({ title: "Add a receiver", action: "Add", content, run });
  name.focus();
}
