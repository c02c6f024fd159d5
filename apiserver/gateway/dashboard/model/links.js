// The addresses at which a browser reaches an application.

const HOST = /^[a-z\d]([a-z\d.-]*[a-z\d])?$|^\[[\da-f:]+\]$/i;
const LINK_LIMIT = 20;

/**
 * The URLs of an Ingress or a load balancer. Wildcard hosts have none, and an Ingress is assumed on ports 80 and 443.
 * @param {KubeObject} object
 * @returns {string[]}
 */
export function appLinks({ kind, spec = {}, status }) {
  /** @type {string[]} */
  const addresses = (status?.loadBalancer?.ingress ?? []).map((/** @type {Json} */ { ip, hostname }) =>
    ip?.includes(":") ? `[${ip}]` : (ip ?? hostname),
  );
  /** @type {(isTls: boolean, host: string, rest: string) => string[]} */
  const url = (isTls, host, rest) => (HOST.test(host) ? [`${isTls ? "https" : "http"}://${host}${rest}`] : []);
  const ofPort = (/** @type {Json} */ { port, protocol, name, appProtocol }) => {
    const isTls = port === 443 || [name, appProtocol].includes("https");
    return protocol === "TCP" ? addresses.flatMap((host) => url(isTls, host, `:${port}/`)) : [];
  };
  const ofRule = (/** @type {Json} */ { host, http }) => {
    const names = [host, host?.replace(/^[^.]+/, "*")];
    const isTls = (spec.tls ?? []).some((/** @type {Json} */ { hosts }) => names.some((one) => hosts?.includes(one)));
    // A pattern is cut where it stops being a path.
    const paths = (http?.paths ?? [{}]).map((/** @type {Json} */ { path }) => /^\/[\w./~%-]*/.exec(path)?.[0] ?? "/");
    return (host ? [host] : addresses).flatMap((one) =>
      paths.flatMap((/** @type {string} */ to) => url(isTls, one, to)),
    );
  };
  const all = kind === "Service" ? (spec.ports ?? []).flatMap(ofPort) : (spec.rules ?? [{}]).flatMap(ofRule);
  return [...new Set(/** @type {string[]} */ (all))].slice(0, LINK_LIMIT);
}
