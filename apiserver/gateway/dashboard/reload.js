// Reloads the page if one of its files fails to load. Chromium aborts all requests whenever a network interface
// changes, which on a machine that runs the cluster means whenever a pod starts or stops.

{
  const KEY = "kubus.reloaded";
  /** At most one reload in this time, so that a lasting failure does not flood the gateway. */
  const INTERVAL_MS = 2000;
  const reload = () => {
    sessionStorage.setItem(KEY, String(Date.now()));
    location.reload();
  };
  const failed = (/** @type {Event} */ { target }) => {
    const isNeeded =
      target instanceof HTMLScriptElement || (target instanceof HTMLLinkElement && target.rel === "stylesheet");
    if (isNeeded)
      setTimeout(reload, Number(sessionStorage.getItem(KEY)) + INTERVAL_MS - Date.now() > 0 ? INTERVAL_MS : 0);
  };
  addEventListener("error", failed, { capture: true });
}
