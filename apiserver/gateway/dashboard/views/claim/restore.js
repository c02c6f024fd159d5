// A claim's restore points, and the dialog that restores one.

import { findObject, listObjects, may } from "../../client/objects.js";
import { CLAIM_BACKUPS, OPERATIONS } from "../../model/claims.js";
import { localSecond } from "../../model/range.js";
import { condition } from "../../model/status.js";
import { href } from "../../shell/router.js";
import { h } from "../../ui/dom.js";
import { detailed, moment, panel, records } from "../../ui/panel.js";
import { badge, button, command, field, requiring, select, since } from "../../ui/parts.js";
import { notice } from "../../ui/states.js";
import { nodeChoices } from "./actions.js";
import { askWithPlan } from "./plan.js";

const FIRST_ROWS = 5;

/** @param {Json} point */
export function pointBadge({ damaged, pointInTime }) {
  if (damaged) return badge("Damaged", "bad");
  if (pointInTime) return badge("Point in time", "good");
  return pointInTime === false ? badge("Read while in use", "busy") : badge("Unknown", "neutral");
}

/** @param {ObjectContext} context */
export function restorePointsPanel(context) {
  const { namespace, name } = context.object.metadata;
  const table = records(["Data from", "Backup", "Consistency", ""], FIRST_ROWS);
  const allowed = may("create", OPERATIONS, namespace);
  const row = (/** @type {Json} */ point) => [
    detailed(moment(point.time), since(point.time, " ago")),
    point.backup,
    pointBadge(point),
    point.incremental
      ? requiring(
          button("Restore", () => askToRestore(context.object, point)),
          allowed,
        )
      : detailed(
          command(`kubus backup restore --key FILE --claim ${namespace}/${name} --backup ${point.backup}`),
          "A full backup needs the recovery key, on a control plane.",
        ),
  ];
  return panel({
    title: "Restore points",
    aside: h("a", { href: href(["backups"], { ns: namespace ?? "" }) }, "All backups"),
    signal: context.signal,
    load: async (signal) => ({
      claim: context.object,
      backup: await findObject(CLAIM_BACKUPS, { namespace, name }, signal),
    }),
    render: ({ claim, backup }) => {
      const gap = backupGap(claim, backup);
      return [gap && notice("busy", gap), table(pointsOf(claim, backup), row, "No backup is listed for this claim.")];
    },
  });
}

/**
 * Until the next upload, a ClaimBackup may be that of an earlier claim with the same name.
 * @param {KubeObject} claim
 * @param {KubeObject | null | undefined} backup
 * @returns {Json[]}
 */
export const pointsOf = (claim, backup) =>
  (backup?.status?.volume === claim.spec.volumeName && backup?.status?.restorePoints) || [];

/**
 * Why the claim is not in the newest backup, if that is known.
 * @param {KubeObject} claim
 * @param {KubeObject | null | undefined} backup
 */
export function backupGap(claim, backup) {
  if (backup && condition(backup, "InNewestBackup")?.status === "True" && pointsOf(claim, backup).length > 0) return "";
  if (claim.metadata.annotations?.["kubus.io/backup"] === "false")
    return "The annotation kubus.io/backup excludes this claim.";
  return backup ? "The newest backup lacks this claim. See the claim's events." : "";
}

/**
 * @param {KubeObject} claim
 * @param {Json} point
 */
function askToRestore({ metadata: { namespace, name, uid } }, point) {
  const time = localSecond(Date.parse(point.time));
  const newName = h("input", { required: true, value: `${name}-restored` });
  const nameField = field("Name of the new claim", newName);
  const overwrite = h("input", { type: "checkbox" });
  const overwriteField = h(
    "label",
    { class: "check", hidden: true },
    overwrite,
    "Replace its present data (--overwrite)",
  );
  const target = select(
    "Restore into",
    [
      ["new", "A new claim"],
      ["same", "This claim; stop its pods first"],
    ],
    "new",
    (value) => {
      newName.disabled = value === "same";
      nameField.hidden = value === "same";
      overwriteField.hidden = value === "new";
    },
  );
  const node = select("Node", [["", "The claim's node"]], "");
  const nodeField = Object.assign(field("Node", node), { hidden: true });
  const offer = (/** @type {KubeObject[]} */ nodes) => {
    node.append(...nodeChoices(nodes).map(([value, text]) => h("option", { value }, text)));
    nodeField.hidden = false;
  };
  // A tenant can neither list nor choose nodes.
  listObjects("nodes").then(offer, () => {});
  askWithPlan({
    title: `Restore ${name} from ${time}`,
    namespace,
    content: [
      point.damaged && notice("bad", "A check has found damage in this backup. It may be partly usable."),
      field("Restore into", target),
      nameField,
      overwriteField,
      nodeField,
    ],
    read: () => {
      const isInPlace = target.value === "same";
      const mode = isInPlace ? { overwrite: overwrite.checked } : { into: newName.value };
      const restore = { backup: point.backup, claimUID: uid, toNode: node.value || undefined, ...mode };
      const loss = `${name} loses everything that was written after ${time}. Its node keeps any present data for a week.`;
      return { spec: { type: "Restore", claims: [name], restore }, warning: isInPlace && loss };
    },
  });
}
