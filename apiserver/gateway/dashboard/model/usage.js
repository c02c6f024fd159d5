// Turns the nodes' usage history into curves and markers.

/** Curves in one chart; those with the highest sums are kept. */
export const CURVE_LIMIT = 6;

/** @typedef {{ key: Record<string, string>, points: Record<string, number>[] }} Series */

/**
 * The choices for the `of` parameter, the default first.
 * @param {string} kind
 * @returns {[string, string][]}
 */
export function groupings(kind) {
  /** @type {Record<string, string>} */
  const titles = {
    Pod: "pods:Total,containers:By container",
    Node: "nodes:Total,workloads:By workload",
    Namespace: "workloads:By workload,pods:By pod",
  };
  const text = titles[kind] ?? "workloads:Total,pods:By pod,replicas:Busiest replica";
  return text.split(",").map((pair) => /** @type {[string, string]} */ (pair.split(":")));
}

/** @param {Series} series */
export const nameOf = ({ key }) => key.container || key.pod || key.workload || key.node || key.route;

/**
 * @param {Series[]} all
 * @param {string} field
 */
export function largest(all, field) {
  const sum = (/** @type {Series} */ { points }) => points.reduce((total, point) => total + point[field], 0);
  const kept = all.toSorted((one, other) => sum(other) - sum(one)).slice(0, CURVE_LIMIT);
  // The server's order gives a series the same colour in every chart.
  return all.filter((one) => kept.includes(one));
}

/**
 * Splits points where a step has none, so that no curve is drawn across an outage.
 * @param {Series["points"]} points
 * @param {number} stepMs
 */
export function runs(points, stepMs) {
  const starts = [...points.keys()].filter((at) => at === 0 || points[at].atMs - points[at - 1].atMs > stepMs);
  return starts.map((start, index) => points.slice(start, starts[index + 1]));
}

/**
 * The restarts, and the changes that a user made or that changed the number of replicas.
 * @param {{ series: Series[], stepMs: number, sinceMs: number, untilMs: number }} usage
 * @param {Change[]} changes
 * @param {(change: Change) => boolean} isByController
 * @returns {import("../ui/plot.js").Marker[]} Newest first.
 */
export function markersOf({ series, stepMs, sinceMs, untilMs }, changes, isByController) {
  const restarts = series.flatMap((one) =>
    one.points
      .filter(({ restarts }) => restarts > 0)
      .map(({ atMs, restarts }) => ({
        time: Math.min(atMs + stepMs / 2, untilMs),
        kind: /** @type {const} */ ("restart"),
        text: `${nameOf(one)}: ${restarts} ${restarts === 1 ? "restart" : "restarts"}`,
      })),
  );
  const changed = changes
    .filter((change) => !isByController(change) || change.diff?.some(({ path }) => path.endsWith("spec.replicas")))
    .map(({ time, user, operation, kind, name, diff }) => {
      const fields = diff?.length ? `: ${diff[0].path}${diff.length > 1 ? ` and ${diff.length - 1} more` : ""}` : "";
      const text = `${user} ${operation}d ${kind}/${name}${fields}`;
      return { time: Date.parse(time), kind: /** @type {const} */ ("change"), text };
    });
  return [...restarts, ...changed]
    .filter(({ time }) => sinceMs <= time && time <= untilMs)
    .sort((one, other) => other.time - one.time);
}
