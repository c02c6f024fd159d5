// The banner that says when the page has lost the cluster.

import { reach, sleep, url } from "../client/http.js";
import { fill, h } from "../ui/dom.js";
import { icon } from "../ui/icons.js";

/** A connection can die silently, so the page keeps asking. */
const PROBE_MS = 2000;
const PROBE_TIMEOUT_MS = 8000;

/** @param {AbortSignal} signal */
export function connectionBanner(signal) {
  const banner = h("div", { class: "banner", role: "alert", hidden: true });
  const show = (/** @type {string} */ problem) => {
    banner.hidden = !problem;
    document.body.classList.toggle("stale", Boolean(problem));
    const detail = "What you see may be out of date. Reconnecting…";
    if (!banner.textContent?.startsWith(problem)) fill(banner, icon("offline"), h("strong", {}, problem), detail);
  };
  const probe = async () => {
    const response = await reach(url("/readyz"), {}, undefined, signal, PROBE_TIMEOUT_MS);
    if (signal.aborted) return;
    show(
      !response ? "Disconnected from the gateway." : response.status >= 500 ? "The control plane is unavailable." : "",
    );
  };
  const repeat = async () => {
    while (!signal.aborted) {
      if (!document.hidden) await probe();
      await sleep(PROBE_MS, signal);
    }
  };
  repeat();
  return banner;
}
