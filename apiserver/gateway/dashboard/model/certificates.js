// Joins what Secrets, AutoCertificates and the objects that use them show about each certificate.

import { compare } from "./format.js";
import { edgesOf } from "./relations.js";
import { condition } from "./status.js";

/**
 * @typedef {object} Entry
 * @property {Reference} secret
 * @property {Reference[]} users
 * @property {KubeObject} [automatic]
 * @property {{ report: Diagnosis, certificate: { names: string[], issuer: string, notAfter: string } | null }} [stored]
 * @property {boolean} [isMissing]
 * @property {string} [unread] Why the Secret was not read.
 */

/**
 * The edges from an Ingress, a Gateway or a ListenerSet to its Secrets.
 * @param {KubeObject} object
 */
export const secretsOf = (object) => edgesOf(object, []).filter(([, to]) => to.kind === "Secret");

/**
 * @param {KubeObject[]} users
 * @param {KubeObject[]} automatic
 * @param {NonNullable<Entry["stored"]>[]} stored
 */
export function join(users, automatic, stored) {
  /** @type {Map<string, Entry>} */
  const entries = new Map();
  const entryOf = (/** @type {{ namespace?: string, name: string }} */ { namespace, name }) => {
    const key = `${namespace}/${name}`;
    const entry = entries.get(key) ?? { secret: { apiVersion: "v1", kind: "Secret", namespace, name }, users: [] };
    entries.set(key, entry);
    return entry;
  };
  for (const [user, secret] of users.flatMap(secretsOf)) {
    const entry = entryOf(secret);
    if (!entry.users.includes(user)) entry.users.push(user);
  }
  for (const object of automatic) entryOf(object.metadata).automatic = object;
  for (const item of stored) entryOf(item.report.object).stored = item;
  return [...entries.values()];
}

/** @type {(entry: Entry) => string | undefined} */
export const expiryOf = ({ stored, automatic }) =>
  stored ? stored.certificate?.notAfter : automatic?.status?.validity?.notAfter;

/**
 * The verdict of `kubus why` or of the ACME controller.
 * @param {Entry} entry
 * @returns {import("./hosts.js").State}
 */
export function certificateState({ stored, automatic, isMissing, unread }) {
  const [ready, renewal] = ["Ready", "UpToDate"].map((type) => automatic && condition(automatic, type));
  const failed = [renewal, ready].find((found) => found && found.status !== "True");
  const report = stored?.report;
  if (report?.health === "unhealthy") {
    return {
      text: report.cause?.reason ?? "Unhealthy",
      tone: "bad",
      detail: failed?.message ?? `It ${report.summary}`,
    };
  }
  if (failed) {
    const isDown = ready?.status === "False" && failed.reason !== "CertificatePending";
    return { text: failed.reason, tone: isDown ? "bad" : "busy", detail: failed.message };
  }
  if (isMissing) return { text: "Missing", tone: "bad", detail: "The Secret does not exist." };
  if (report ? report.health === "healthy" : ready) return { text: "Valid", tone: "good" };
  return { text: "Unknown", tone: "neutral", detail: report ? `It ${report.summary}` : unread };
}

/** @type {(one: Entry, other: Entry) => number} */
export function mostUrgentFirst(one, other) {
  const rank = (/** @type {Entry} */ entry) => ["bad", "busy", "neutral", "good"].indexOf(certificateState(entry).tone);
  return rank(one) - rank(other) || compare(expiryOf(one) ?? "", expiryOf(other) ?? "");
}
