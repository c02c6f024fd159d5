// The off-site backups, and each claim's newest restore point. A tenant sees only the claims.

import { createObject, findObject, listObjects, may, newId, nullOn } from "../client/objects.js";
import { CLAIM_BACKUPS, CLAIMS } from "../model/claims.js";
import { age, bytes, compare, count } from "../model/format.js";
import { findings, HOSTS } from "../model/hosts.js";
import { iso } from "../model/range.js";
import { referenceTo } from "../model/relations.js";
import { condition } from "../model/status.js";
import { namespace } from "../shell/router.js";
import { confirm } from "../ui/dialog.js";
import { fill, h } from "../ui/dom.js";
import { detailed, findingNotice, panel, records, remark } from "../ui/panel.js";
import { badge, button, facts, heading, link, requiring, since } from "../ui/parts.js";
import { notice } from "../ui/states.js";
import { backupGap, pointBadge, pointsOf } from "./claim/restore.js";
import { operationsPanel } from "./operations.js";

const BACKUPS = "clusterbackups.kubus.io";
const LEDGERS = "backupledgers.kubus.io";
const CLAIMS_MS = 15_000;
const FIRST_BACKUPS = 5;
const ACTIONS = {
  Upload: [
    "Back up now",
    "This uploads a backup of the whole cluster, and runs the pods' backup commands. The oldest backup may expire.",
  ],
  Check: ["Check", "This downloads all incremental backups to verify them, and removes the data of expired ones."],
};

/** @param {AbortSignal} signal */
export function backupsView(signal) {
  const cluster = h("div", { class: "stack" });
  may("get", LEDGERS).then((isAllowed) => {
    if (!isAllowed) return fill(cluster, notice("neutral", "Only administrators see the bucket and start backups."));
    return fill(
      cluster,
      bucketPanel(signal),
      operationsPanel({ id: BACKUPS, whenEmpty: "No recent upload or check.", signal }),
    );
  });
  const mayStart = may("create", BACKUPS);
  const buttons = Object.entries(ACTIONS).map(([action, [label, text]]) =>
    requiring(
      button(label, () => askToStart(action, label, text)),
      mayStart,
    ),
  );
  return h("div", { class: "page" }, heading("Backups", null, ...buttons), cluster, claimsPanel(signal));
}

/** @type {(action: string, label: string, text: string) => void} */
function askToStart(action, label, text) {
  const name = `${action.toLowerCase()}-${newId()}`;
  const run = async () => {
    await createObject(BACKUPS, { name }, { action });
    return `${action} requested. It continues if you close this page.`;
  };
  confirm({ title: `${label}?`, action: "Start", content: [h("p", {}, text)], run });
}

/** @param {AbortSignal} signal */
async function loadBucket(signal) {
  const [ledger, settings, hosts] = await Promise.all([
    findObject(LEDGERS, { name: "offsite" }, signal),
    findObject("clustersettings.kubus.io", { name: "cluster" }, signal).catch(nullOn(403)),
    listObjects(HOSTS, "", signal).catch(nullOn(403)),
  ]);
  // The ledger has a failure at once. The hosts repeat it later, and also notice a backup that never started.
  const failing = ledger && condition(ledger, "Failing");
  const recorded = failing?.status === "True" ? failing.message : "";
  const checked = findings(hosts ?? [], (reason) => ["DataAtRisk", "BackupOverdue"].includes(reason));
  const problems = [recorded, ...checked.filter((message) => !recorded.includes(message))].filter(Boolean);
  return { status: ledger?.status ?? {}, settings: settings?.spec, problems };
}

/** @param {AbortSignal} signal */
function bucketPanel(signal) {
  const table = records(["Backup", "State", "Size without incremental data", "Volumes of"], FIRST_BACKUPS);
  const row = (/** @type {Json} */ { name, state, bytes: size = 0, nodes = [] }) => [
    name,
    badge(state, state === "Complete" ? "good" : state === "Unfinished" ? "busy" : "bad"),
    bytes(size),
    nodes.join(", "),
  ];
  return panel({
    title: "Off-site backups",
    signal,
    load: loadBucket,
    render: ({ status, settings, problems }) => {
      if (settings && !settings["backup-bucket"]) {
        const advice = "No backup leaves the cluster's hosts. Set a bucket with: kubus up --backup-bucket URL";
        return [...problems.map(findingNotice), notice("busy", advice)];
      }
      const { bucket, backups = [], omitted = 0 } = status.listing ?? {};
      const isOutdated = settings && bucket && bucket !== settings["backup-bucket"];
      return [
        ...problems.map(findingNotice),
        facts([
          ...(settings ? settingsFacts(settings) : []),
          ["Last complete", status.lastComplete ? since(status.lastComplete, " ago") : "Never"],
          ["Last check", status.lastCheck && since(status.lastCheck, " ago")],
          ["Left out", status.skipped],
        ]),
        isOutdated && notice("busy", `These backups are in ${bucket}. The new bucket is listed after the next upload.`),
        table(backups.toReversed(), row, "No backup is listed yet."),
        omitted > 0 && remark(`The bucket also has ${count(omitted, "earlier backup")}.`),
      ];
    },
  });
}

/**
 * @param {Json} settings
 * @returns {[string, Child][]}
 */
function settingsFacts(settings) {
  const interval = String(settings["backup-interval"] ?? "");
  const period = /^\d+s$/.test(interval) ? age(iso(0), Number.parseInt(interval, 10) * 1000) : interval;
  return [
    ["Bucket", settings["backup-bucket"]],
    ["Schedule", /^0+[a-z]*$/.test(interval) ? badge("Off", "busy") : period && `Every ${period}`],
    ["Volumes", settings["backup-volumes"] ? "Incremental" : badge("Not included", "busy")],
  ];
}

/**
 * Begins with the claims, so that one without any backup is listed too, and first.
 * @param {AbortSignal} signal
 */
async function loadClaims(signal) {
  const [claims, backups] = await Promise.all(
    [CLAIMS, CLAIM_BACKUPS].map((id) => listObjects(id, namespace(), signal)),
  );
  const keyOf = (/** @type {KubeObject} */ { metadata }) => `${metadata.namespace}/${metadata.name}`;
  const byClaim = new Map(backups.map((backup) => [keyOf(backup), backup]));
  const rows = claims.map((claim) => {
    const backup = byClaim.get(keyOf(claim));
    const points = pointsOf(claim, backup);
    const gap = claim.spec.volumeName ? backupGap(claim, backup) : "It has no volume yet.";
    return { claim: referenceTo(claim), newest: points[0], total: points.length, gap };
  });
  return rows.sort((one, other) => compare(one.newest?.time ?? "", other.newest?.time ?? ""));
}

/** @param {AbortSignal} signal */
function claimsPanel(signal) {
  const table = records(["Claim", "Namespace", "Newest data", "Consistency", "Restore points"]);
  const row = (/** @type {Json} */ { claim, newest, total, gap }) => [
    link(claim, claim.name),
    claim.namespace,
    detailed(newest ? since(newest.time, " ago") : badge("No backup", "busy"), gap),
    newest && pointBadge(newest),
    String(total),
  ];
  return panel({
    title: "Claims",
    aside: h("span", { class: "muted" }, `In ${namespace() || "all namespaces"}`),
    signal,
    intervalMs: CLAIMS_MS,
    whenForbidden: "Select one of your namespaces.",
    load: loadClaims,
    render: (rows) => [table(rows, row, "There are no claims.")],
  });
}
