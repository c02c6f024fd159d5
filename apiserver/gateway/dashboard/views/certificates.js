// Certificates with their expiry and renewal: all of them, or those of one Ingress or Gateway.

import { kindById } from "../client/discovery.js";
import { ApiError, request } from "../client/http.js";
import { listObjects, nullOn } from "../client/objects.js";
import { certificateState, expiryOf, join, mostUrgentFirst, secretsOf } from "../model/certificates.js";
import { count } from "../model/format.js";
import { findings, HOSTS } from "../model/hosts.js";
import { referenceTo } from "../model/relations.js";
import { namespace } from "../shell/router.js";
import { h } from "../ui/dom.js";
import { detailed, findingNotice, moment, panel, records } from "../ui/panel.js";
import { badge, heading, link } from "../ui/parts.js";
import { notice } from "../ui/states.js";

/** @typedef {import("../model/certificates.js").Entry} Entry */

const PATH = "/dashboard/api/certificates";
const AUTOMATIC = "autocertificates.kubus.io";
const USERS = [
  "ingresses.networking.k8s.io",
  "gateways.gateway.networking.k8s.io",
  "listenersets.gateway.networking.k8s.io",
];
const HEADERS = ["Secret", "State", "Expires", "Names", "Renewal", "Used by"];
const REFRESH_MS = 15_000;
const FIRST_ROWS = 50;
/** The Secrets that are read one by one. */
const SINGLE_READS_LIMIT = 64;
const NAMES_LIMIT = 5;
const DAY_MS = 86_400_000;
const FORBIDDEN = "You may not read the Secret.";

/** @type {(id: string, namespace: string | undefined, signal: AbortSignal) => Promise<KubeObject[] | null>} */
const listIfAllowed = async (id, namespace, signal) =>
  kindById(id) ? listObjects(id, namespace, signal).catch(nullOn(403)) : null;

/** @param {AbortSignal} signal */
export function certificatesView(signal) {
  const table = records(HEADERS, FIRST_ROWS);
  const list = panel({
    title: "TLS Secrets",
    aside: h("span", { class: "muted" }, "The most urgent first"),
    signal,
    intervalMs: REFRESH_MS,
    whenForbidden: "Select one of your namespaces.",
    load: loadAll,
    render: ({ entries, ofHosts, isPartial }) => [
      ...ofHosts.map(findingNotice),
      isPartial &&
        notice(
          "neutral",
          "You may not list Secrets, so this has only the certificates that Ingresses and Gateways name.",
        ),
      table(entries, row, "No certificates were found."),
    ],
  });
  return h("div", { class: "page" }, heading("Certificates", `In ${namespace() || "all namespaces"}`), list);
}

/** @param {AbortSignal} signal */
async function loadAll(signal) {
  const [stored, hosts, automatic, ...users] = await Promise.all([
    request(PATH, { query: { namespace: namespace() }, signal }).catch(nullOn(403)),
    ...[HOSTS, AUTOMATIC, ...USERS].map((id) => listIfAllowed(id, namespace(), signal)),
  ]);
  if (![stored, automatic, ...users].some(Boolean))
    throw new ApiError(403, "You may list neither Secrets nor Ingresses.");
  const entries = join(
    users.flatMap((objects) => objects ?? []),
    automatic ?? [],
    stored?.items ?? [],
  );
  return {
    entries: await readRemaining(entries, signal),
    ofHosts: findings(hosts ?? [], (reason) => reason === "CertificateExpiring"),
    isPartial: !stored,
  };
}

/**
 * A Secret that was not listed may be missing, or have another type or namespace.
 * @param {Entry[]} entries
 * @param {AbortSignal} signal
 */
async function readRemaining(entries, signal) {
  for (const [index, entry] of entries.filter(({ stored }) => !stored).entries()) {
    const { namespace, name } = entry.secret;
    try {
      if (index >= SINGLE_READS_LIMIT) entry.unread = "Not checked; select its namespace.";
      else [entry.stored] = (await request(PATH, { query: { namespace, name }, signal })).items;
    } catch (thrown) {
      const error = ApiError.from(thrown);
      if (error.isTransient) throw error;
      entry.isMissing = error.code === 404;
      entry.unread = error.code === 403 ? FORBIDDEN : error.sentence;
    }
  }
  // The days are part of the data, so that a page which stays open is drawn again.
  return entries.sort(mostUrgentFirst).map((entry) => ({
    ...entry,
    daysLeft: Math.floor((Date.parse(expiryOf(entry) ?? "") - Date.now()) / DAY_MS),
  }));
}

/** @param {ObjectContext} context */
export function certificatesPanel(context) {
  if (!USERS.includes(context.kind.id)) return null;
  const table = records(HEADERS.slice(0, -1));
  const element = panel({
    title: "Certificates",
    signal: context.signal,
    intervalMs: REFRESH_MS,
    load: async (signal) => {
      const automatic = await listIfAllowed(AUTOMATIC, context.object.metadata.namespace, signal);
      return readRemaining(
        join([context.object], automatic ?? [], []).filter(({ users }) => users.length > 0),
        signal,
      );
    },
    render: (entries) => [table(entries, (entry) => row(entry).slice(0, -1), "Checking…")],
  });
  const hideWithoutTls = () => {
    element.hidden = secretsOf(context.object).length === 0;
  };
  context.onChange(hideWithoutTls);
  hideWithoutTls();
  return element;
}

/** @param {Entry & { daysLeft: number }} entry */
function row(entry) {
  const { secret, stored, automatic, users, daysLeft } = entry;
  const { text, tone, detail } = certificateState(entry);
  const expiry = expiryOf(entry);
  const left = daysLeft < 0 ? "Expired" : daysLeft === 0 ? "Within a day" : `In ${count(daysLeft, "day")}`;
  /** @type {string[]} */
  const names = stored?.certificate?.names ?? automatic?.status?.dnsNames ?? [];
  const more = names.length > NAMES_LIMIT ? ` and ${names.length - NAMES_LIMIT} more` : "";
  const issuer = stored?.certificate && `Issued by ${stored.certificate.issuer}`;
  const retryAt = automatic?.status?.retryAt;
  return [
    detailed(link(secret, secret.name), secret.namespace),
    detailed(badge(text, tone), detail),
    expiry && detailed(left, moment(expiry)),
    names.length > 0 && detailed(names.slice(0, NAMES_LIMIT).join(", ") + more, issuer),
    automatic
      ? detailed(link(referenceTo(automatic), "Automatic"), retryAt && h("span", {}, "Next attempt ", moment(retryAt)))
      : "Not by Kubus",
    users.length > 0 && h("div", { class: "problem-links" }, ...users.map((user) => link(user))),
  ];
}
