// The graph of the objects around one object.

import { kindById, kindOf, pathOf } from "../../client/discovery.js";
import { ApiError, poll, request } from "../../client/http.js";
import { ObjectReader } from "../../client/live.js";
import { compare } from "../../model/format.js";
import { columnsOf, neighbourhood } from "../../model/graph.js";
import { edgesOf, idOf, referenceTo } from "../../model/relations.js";
import { podsOf } from "../../model/selector.js";
import { statusOf } from "../../model/status.js";
import { iconOf } from "../../shell/navigation.js";
import { objectLink } from "../../shell/router.js";
import { h, styled, svg, update } from "../../ui/dom.js";
import { icon } from "../../ui/icons.js";
import { failure, loading, state } from "../../ui/states.js";
import { HEALTH_TONES } from "../report.js";

const REFRESH_MS = 8000;
/** Objects loaded per kind. */
const LIST_LIMIT = 500;
/** Objects shown per kind; the unhealthy ones come first. */
const SHOWN_LIMIT = 8;
const [WIDTH, HEIGHT, COLUMN_GAP, ROW_GAP] = [182, 68, 46, 14];
const METADATA = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io,application/json";
const ROUTES = ["httproutes.gateway.networking.k8s.io", "grpcroutes.gateway.networking.k8s.io"];
/** The kinds that refer to others. Those that are only referred to are fetched by name. */
const LISTED =
  `pods replicasets.apps deployments.apps statefulsets.apps daemonsets.apps replicationcontrollers jobs.batch
  services ingresses.networking.k8s.io persistentvolumeclaims horizontalpodautoscalers.autoscaling
  poddisruptionbudgets.policy networkpolicies.networking.k8s.io gateways.gateway.networking.k8s.io`.split(/\s+/);

/** The kinds whose own status does not show that they are broken, and how many of them are diagnosed. */
const DIAGNOSED = /^(Service|Ingress|Gateway|HTTPRoute|GRPCRoute|HorizontalPodAutoscaler|PodDisruptionBudget)$/;
const DIAGNOSIS_LIMIT = 12;

/** @typedef {import("../../model/relations.js").Target} Target */
/** @typedef {{ id: string, target: Target, status: { text: string, tone: Tone } | null }} GraphNode */

/** @param {ObjectContext} context */
export function relatedTab(context) {
  const element = h("div", { class: "card grow" }, loading());
  /** @type {Map<string, GraphNode["status"]>} */
  let verdicts = new Map();
  const load = async () => {
    const graph = await loadGraph(context);
    const suspects = graph.nodes.filter(
      ({ target, status }) => DIAGNOSED.test(target.kind) && (!status || status.tone === "good"),
    );
    if (suspects.length > DIAGNOSIS_LIMIT)
      graph.notes.push(`${DIAGNOSIS_LIMIT} of ${suspects.length} objects without a status were diagnosed.`);
    const judged = () => ({
      ...graph,
      nodes: graph.nodes.map((node) => ({
        ...node,
        status: (suspects.includes(node) && verdicts.get(node.id)) || node.status,
      })),
    });
    draw(judged());
    const latest = new Map();
    // One at a time, because a gateway runs only a few diagnoses at once.
    for (const { id, target } of suspects.slice(0, DIAGNOSIS_LIMIT))
      latest.set(id, await diagnose(target, context.signal));
    verdicts = latest;
    draw(judged());
  };
  const draw = (/** @type {Awaited<ReturnType<typeof loadGraph>>} */ graph) => {
    update(element, graph, () => [
      graph.nodes.length > 1
        ? drawGraph(graph)
        : state("network", "No related objects", "Nothing was found that owns, selects or names this object."),
      graph.notes.length > 0 && h("footer", { class: "muted" }, graph.notes.join(" ")),
    ]);
  };
  poll(
    REFRESH_MS,
    context.signal,
    load,
    (error) => error.code !== 0 && update(element, error.message, () => [failure(error)]),
  );
  return element;
}

/**
 * Lists the objects that may be related.
 * @param {ObjectContext} context
 * @param {Set<string>} notes Receives what the result lacks.
 */
async function candidates({ kind: own, object, signal }, notes) {
  const namespace = object.metadata.namespace ?? object.spec?.claimRef?.namespace;
  /** @type {string[]} */
  const refused = [];
  /** @type {(id: string, selection: import("../../client/live.js").Selection) => Promise<KubeObject[]>} */
  const list = async (id, { namespace, ...selectors }) => {
    const kind = kindById(id);
    if (!kind) return [];
    try {
      const reader = new ObjectReader(kind);
      const options = reader.options({ query: { ...selectors, limit: LIST_LIMIT }, signal });
      const page = await request(pathOf(kind, namespace), options);
      if (page.metadata?.continue) notes.add(`Only the first ${LIST_LIMIT} ${kind.title} were searched.`);
      if (page.rows) return reader.objects(page);
      return page.items.map((/** @type {KubeObject} */ item) => ({
        ...item,
        apiVersion: kind.apiVersion,
        kind: kind.kind,
      }));
    } catch (error) {
      if (ApiError.from(error).code !== 403) throw error;
      if (kind.namespaced && !namespace && object.metadata.namespace)
        return list(id, { namespace: object.metadata.namespace });
      refused.push(kind.title);
      return [];
    }
  };
  const pods = podsOf(object);
  const bindings =
    own.group === "rbac.authorization.k8s.io" || own.id === "serviceaccounts"
      ? ["rolebindings", "clusterrolebindings"]
      : [];
  // Routes may attach to a Gateway from any namespace.
  const routes = ROUTES.map((id) => list(id, { namespace: own.kind === "Gateway" ? undefined : namespace }));
  const lists = await Promise.all([
    ...[...LISTED, ...bindings].map((id) => list(id, id === "pods" && pods ? pods : { namespace })),
    ...routes,
  ]);
  if (refused.length > 0) notes.add(`You may not list: ${refused.sort().join(", ")}.`);
  return lists
    .flat()
    .filter(({ kind, spec, status }) => kind !== "ReplicaSet" || spec.replicas > 0 || status?.replicas > 0);
}

/** @param {ObjectContext} context */
async function loadGraph(context) {
  /** @type {Set<string>} */
  const notes = new Set();
  const objects = new Map(
    [...(await candidates(context, notes)), context.object].map((object) => [idOf(referenceTo(object)), object]),
  );
  const [focus, pods] = [idOf(referenceTo(context.object)), [...objects.values()].filter(({ kind }) => kind === "Pod")];
  /** @type {Map<string, Target>} */
  const targets = new Map([[focus, referenceTo(context.object)]]);
  const register = (/** @type {Target} */ named) => {
    const target = kindOf(named)?.namespaced === false ? { ...named, namespace: undefined } : named;
    targets.set(idOf(target), target);
    return idOf(target);
  };
  const edges = [...objects.values()].flatMap((object) => edgesOf(object, pods));
  const all = edges.map(([from, to]) => /** @type {[string, string]} */ ([register(from), register(to)]));
  const around = (/** @type {typeof all} */ links) =>
    neighbourhood(focus, links, (id) => targets.get(id)?.kind === "Pod");

  const rank = (/** @type {string} */ id) => {
    const object = objects.get(id);
    return id === focus
      ? -1
      : ["bad", "busy", "good", "neutral"].indexOf((object && statusOf(object)?.tone) || "neutral");
  };
  const kept = new Set();
  for (const [kind, ids] of Map.groupBy(around(all), (id) => targets.get(id)?.kind)) {
    if (ids.length > SHOWN_LIMIT) notes.add(`${SHOWN_LIMIT} of ${ids.length} ${kind} objects are shown.`);
    for (const id of ids.sort((one, other) => rank(one) - rank(other) || compare(one, other)).slice(0, SHOWN_LIMIT))
      kept.add(id);
  }
  const shown = around(all.filter((link) => link.every((id) => kept.has(id))));
  const links = [
    ...new Map(all.filter((link) => link.every((id) => shown.has(id))).map((link) => [link.join(" "), link])).values(),
  ];
  const nodes = [...targets]
    .filter(([id]) => shown.has(id))
    .map(async ([id, target]) => {
      const object = objects.get(id);
      return {
        id,
        target,
        status: object ? statusOf(object) : await fetchStatus(target, context.signal),
      };
    });
  return {
    focus,
    nodes: await Promise.all(nodes),
    links,
    notes: [...notes].sort(),
  };
}

/**
 * What `kubus why` finds wrong with an object, if anything.
 * @param {Target} target
 * @param {AbortSignal} signal
 * @returns {Promise<GraphNode["status"]>}
 */
async function diagnose(target, signal) {
  const kind = kindOf(target);
  if (!kind) return null;
  const query = { path: pathOf(kind, target.namespace, target.name) };
  /** @type {Diagnosis | null} */
  const report = await request("/dashboard/api/why", { query, signal }).catch(() => null);
  if (!report) return { text: "Not checked", tone: "neutral" };
  const text = { healthy: "Healthy", progressing: "Progressing", unhealthy: "Unhealthy", unknown: "Unknown" }[
    report.health
  ];
  return { text, tone: HEALTH_TONES[report.health] };
}

/**
 * The status of an object that is known only by name.
 * @param {Target} target
 * @param {AbortSignal} signal
 * @returns {Promise<GraphNode["status"]>}
 */
async function fetchStatus(target, signal) {
  const kind = kindOf(target);
  try {
    const accept = target.kind === "Secret" ? METADATA : undefined;
    return kind ? statusOf(await new ObjectReader(kind).get(target, { accept, signal })) : null;
  } catch (error) {
    const { code } = ApiError.from(error);
    return code === 404
      ? { text: "Missing", tone: target.optional ? "neutral" : "bad" }
      : code === 403
        ? { text: "No access", tone: "neutral" }
        : null;
  }
}

/** @param {{ focus: string, nodes: GraphNode[], links: [string, string][] }} graph */
function drawGraph({ focus, nodes, links }) {
  const columns = columnsOf(
    nodes.map(({ id }) => id),
    links,
  );
  const tallest = Math.max(...columns.map((column) => column.length));
  const [width, height] = [columns.length * (WIDTH + COLUMN_GAP) - COLUMN_GAP, tallest * (HEIGHT + ROW_GAP) - ROW_GAP];
  const place = (/** @type {string} */ id) => {
    const column = columns.findIndex((ids) => ids.includes(id));
    const row = columns[column].indexOf(id) + (tallest - columns[column].length) / 2;
    return { x: column * (WIDTH + COLUMN_GAP), y: row * (HEIGHT + ROW_GAP) };
  };
  const curves = links.map((link) => {
    const [from, to] = link.map(place);
    const [x1, y1, x2, y2] = [from.x + WIDTH, from.y + HEIGHT / 2, to.x, to.y + HEIGHT / 2];
    const bend = (x2 - x1) / 2;
    return svg("path", {
      d: `M${x1} ${y1}C${x1 + bend} ${y1} ${x2 - bend} ${y2} ${x2} ${y2}`,
      "data-link": link.join(" → "),
    });
  });
  const boxes = nodes.map(({ id, target, status }) => {
    const kind = kindOf(target);
    const light = (/** @type {boolean} */ isOn) => () => {
      for (const [index, curve] of curves.entries()) curve.classList.toggle("lit", isOn && links[index].includes(id));
    };
    const box = h(
      "a",
      {
        href: kind && objectLink(kind, target),
        title: `${target.kind} ${target.name}`,
        "aria-current": id === focus && "true",
        onpointerenter: light(true),
        onpointerleave: light(false),
      },
      h("small", {}, icon(kind ? iconOf(kind) : "puzzle"), target.kind),
      h("strong", {}, target.name),
      status && h("span", { class: `dot ${status.tone}` }, status.text),
    );
    const { x, y } = place(id);
    return styled(box, {
      left: `${x}px`,
      top: `${y}px`,
      width: `${WIDTH}px`,
      height: `${HEIGHT}px`,
    });
  });
  const canvas = styled(h("div", {}, svg("svg", { width, height, "aria-hidden": "true" }, ...curves), ...boxes), {
    width: `${width}px`,
    height: `${height}px`,
  });
  return h("div", { class: "graph" }, canvas);
}
