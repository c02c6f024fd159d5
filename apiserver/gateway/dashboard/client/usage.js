// Samples the usage of nodes and pods. The metrics API has only current values, so charts cover the time since sign-in.

import { quantity } from "../model/format.js";
import { poll, request } from "./http.js";

const METRICS = "/apis/metrics.k8s.io/v1beta1";
const INTERVAL_MS = 5000;
const SAMPLE_LIMIT = 180;

/** @typedef {{ time: number, cpu: number, memory: number }} Sample In cores and bytes. */

/** @type {Map<string, Sample[]>} */
const samples = new Map();
const changes = new EventTarget();

/** Why there are no samples, if the last request failed. */
export let usageError = "";

/** @param {string} node */
export const usageOf = (node) => samples.get(node) ?? [];

/**
 * @param {AbortSignal} signal
 * @param {() => void} listener
 */
export const onUsage = (signal, listener) => changes.addEventListener("change", listener, { signal });

/**
 * Reports the samples of one pod, summed over its containers, whenever there is a new one.
 * @param {Metadata} pod
 * @param {AbortSignal} signal
 * @param {(samples: Sample[]) => void} listener
 */
export function samplePod({ namespace, name }, signal, listener) {
  /** @type {Sample[]} */
  let own = [];
  const sample = async () => {
    /** @type {{ containers: Json[] }} */
    const { containers } = await request(`${METRICS}/namespaces/${namespace}/pods/${name}`, { signal });
    const sum = (/** @type {string} */ resource) =>
      containers.reduce((all, { usage }) => all + quantity(usage[resource]), 0);
    own = [...own, { time: Date.now(), cpu: sum("cpu"), memory: sum("memory") }].slice(-SAMPLE_LIMIT);
    listener(own);
  };
  poll(INTERVAL_MS, signal, sample, () => listener([]));
}

/** @param {AbortSignal} signal */
export function sampleUsage(signal) {
  samples.clear();
  const forbidden = new AbortController();
  const sample = async () => {
    const { items } = await request(`${METRICS}/nodes`, { signal });
    const [time, before] = [Date.now(), new Map(samples)];
    samples.clear();
    for (const { metadata, usage } of items) {
      const latest = {
        time,
        cpu: quantity(usage.cpu),
        memory: quantity(usage.memory),
      };
      samples.set(metadata.name, [...(before.get(metadata.name) ?? []), latest].slice(-SAMPLE_LIMIT));
    }
    usageError = "";
    changes.dispatchEvent(new Event("change"));
  };
  poll(INTERVAL_MS, AbortSignal.any([signal, forbidden.signal]), sample, (error) => {
    usageError = error.code === 403 ? "You may not read node metrics" : "Node metrics are unavailable";
    if (error.code === 403) forbidden.abort();
    changes.dispatchEvent(new Event("change"));
  });
}
