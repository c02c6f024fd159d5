// A claim's snapshots, and the dialogs that take and restore one.

import { createObject, listObjects, may, newId } from "../../client/objects.js";
import { CLAIMS, specFromSnapshot } from "../../model/claims.js";
import { newestFirst } from "../../model/format.js";
import { referenceTo } from "../../model/relations.js";
import { href } from "../../shell/router.js";
import { confirm } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { detailed, moment, panel, records } from "../../ui/panel.js";
import { badge, button, field, link, requiring, select } from "../../ui/parts.js";
import { notice } from "../../ui/states.js";

const SNAPSHOTS = "volumesnapshots.snapshot.storage.k8s.io";
const CLASSES = "volumesnapshotclasses.snapshot.storage.k8s.io";
const DEFAULT_CLASS = "snapshot.storage.kubernetes.io/is-default-class";
const FIRST_ROWS = 5;

/** @param {ObjectContext} context */
export function snapshotsPanel(context) {
  const { namespace, name } = context.object.metadata;
  const table = records(["Name", "State", "Data from", "Size", ""], FIRST_ROWS);
  const mayRestore = may("create", CLAIMS, namespace);
  const row = (/** @type {KubeObject} */ snapshot) => {
    const { metadata, status = {} } = snapshot;
    const isReady = status.readyToUse && !metadata.deletionTimestamp;
    const word = isReady ? "Ready" : metadata.deletionTimestamp ? "Terminating" : status.error ? "NotReady" : "Pending";
    const restore = requiring(
      button("Restore", () => askToRestore(context.object, snapshot)),
      mayRestore,
    );
    restore.disabled = !isReady;
    const isOlder =
      (status.creationTime ?? metadata.creationTimestamp) < (context.object.metadata.creationTimestamp ?? "");
    return [
      detailed(link(referenceTo(snapshot), metadata.name), isOlder && "Of an earlier claim with this name"),
      detailed(badge(word), !isReady && status.error?.message),
      moment(status.creationTime),
      status.restoreSize && String(status.restoreSize),
      restore,
    ];
  };
  return panel({
    title: "Snapshots",
    aside: requiring(
      button("Take snapshot", () => askToTake(context.object)),
      may("create", SNAPSHOTS, namespace),
    ),
    signal: context.signal,
    load: async (signal) =>
      (await listObjects(SNAPSHOTS, namespace, signal)).filter(
        ({ spec }) => spec.source?.persistentVolumeClaimName === name,
      ),
    render: (snapshots) => [table(snapshots.toSorted(newestFirst), row, "This claim has no snapshots.")],
  });
}

/**
 * @param {KubeObject[]} classes
 * @returns {[string, string][]}
 */
function classChoices(classes) {
  /** @type {[string, string][]} */
  const named = classes.map(({ metadata, driver }) => [metadata.name, `${metadata.name} (${driver})`]);
  const hasDefault = classes.some(({ metadata }) => metadata.annotations?.[DEFAULT_CLASS] === "true");
  return hasDefault ? [["", "The default class"], ...named] : named;
}

/** @param {KubeObject} claim */
async function askToTake({ metadata: { namespace, name } }) {
  // A tenant may use the classes, but not list them.
  const classes = await listObjects(CLASSES).catch(() => null);
  const className = classes
    ? select("Class", classChoices(classes), "")
    : h("input", { placeholder: "The default class" });
  className.required = classes?.length === 0;
  const snapshotName = h("input", { required: true, value: `${name}-${newId()}` });
  const run = async () => {
    const spec = { volumeSnapshotClassName: className.value || undefined, source: { persistentVolumeClaimName: name } };
    await createObject(SNAPSHOTS, { namespace, name: snapshotName.value }, spec);
    return `Snapshot ${snapshotName.value} requested`;
  };
  const content = [
    field("Name", snapshotName),
    field("Class", className),
    classes?.length === 0 &&
      notice("busy", "Create a VolumeSnapshotClass first. The driver of local volumes is kubus.io/local-path."),
    h("p", {}, "A snapshot of a local volume stays on the same node, so it is not a backup."),
  ];
  confirm({ title: `Take a snapshot of ${name}`, action: "Take snapshot", content, run });
}

/**
 * @param {KubeObject} claim
 * @param {KubeObject} snapshot
 */
function askToRestore(claim, snapshot) {
  const { namespace = "", name } = snapshot.metadata;
  const newName = h("input", { required: true, value: `${name}-restored` });
  const run = async () => {
    await createObject(CLAIMS, { namespace, name: newName.value }, specFromSnapshot(claim, snapshot));
    location.assign(href([CLAIMS, namespace, newName.value]));
    return `Claim ${newName.value} created`;
  };
  const note = `${claim.metadata.name} is not changed. A local claim gets the data when its first pod starts.`;
  confirm({
    title: `Restore ${name}`,
    action: "Create claim",
    content: [field("Name of the new claim", newName), h("p", {}, note)],
    run,
  });
}
