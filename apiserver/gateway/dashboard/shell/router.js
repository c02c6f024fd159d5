// Addresses. They are fragments, such as `#/deployments.apps/shop/web?tab=logs`, which the gateway never sees.

export function route() {
  const [, path, query] = /^#?([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  const decode = (/** @type {string} */ segment) =>
    new URLSearchParams(`s=${segment.replaceAll("+", "%2B")}`).get("s") ?? "";
  return {
    segments: path.split("/").filter(Boolean).map(decode),
    parameters: new URLSearchParams(query),
  };
}

/** The selected namespace; empty for all. */
export const namespace = () => route().parameters.get("ns") ?? "";

/**
 * A link that keeps the selected namespace, unless `parameters` name another.
 * @param {string[]} segments
 * @param {Record<string, string>} parameters
 */
export function href(segments, parameters = {}) {
  const query = new URLSearchParams(Object.entries({ ns: namespace(), ...parameters }).filter(([, value]) => value));
  return `#/${segments.map(encodeURIComponent).join("/")}${query.size ? `?${query}` : ""}`;
}

/**
 * @param {Kind} kind
 * @param {{ namespace?: string, name: string }} target
 */
export const objectLink = (kind, { namespace = "", name }, tab = "") =>
  href(kind.namespaced ? [kind.id, namespace, name] : [kind.id, name], { tab });

/**
 * The current address with some parameters changed. An empty value removes one.
 * @param {Record<string, string>} changes
 */
export function withParameters(changes) {
  const { segments, parameters } = route();
  return href(segments, { ...Object.fromEntries(parameters), ...changes });
}

/**
 * Records a view's state in the address, without navigating.
 * @param {Record<string, string>} changes
 */
export const setParameters = (changes) => history.replaceState(null, "", withParameters(changes));

/** @type {(() => boolean) | null} */
let isDirty = null;

/**
 * Asks before the user leaves a view with unsaved text.
 * @param {AbortSignal} signal
 * @param {() => boolean} check
 */
export function guardUnsaved(signal, check) {
  isDirty = () => !signal.aborted && check();
  addEventListener("beforeunload", (event) => check() && event.preventDefault(), { signal });
}

/**
 * @param {AbortSignal} signal
 * @param {() => void} listener
 */
export function onNavigate(signal, listener) {
  const navigated = (/** @type {HashChangeEvent} */ { oldURL }) => {
    if (isDirty?.() && !window.confirm("Discard your unsaved changes?")) history.replaceState(null, "", oldURL);
    else listener();
  };
  addEventListener("hashchange", navigated, { signal });
}
