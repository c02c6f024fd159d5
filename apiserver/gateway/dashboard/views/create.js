// Creates objects from YAML.

import { discover, kindOf, pathOf } from "../client/discovery.js";
import { ApiError, request } from "../client/http.js";
import { parseManifests, WRITE } from "../client/manifests.js";
import { referenceTo } from "../model/relations.js";
import { toYaml } from "../model/yaml.js";
import { guardUnsaved, namespace } from "../shell/router.js";
import { fill, h } from "../ui/dom.js";
import { Editor } from "../ui/editor.js";
import { button, heading, link, select } from "../ui/parts.js";
import { errorNotice, notice } from "../ui/states.js";

const LABELS = { app: "web" };
const POD = {
  containers: [{ name: "web", image: "nginx", ports: [{ containerPort: 80 }] }],
};
const ONE_OFF = {
  restartPolicy: "Never",
  containers: [{ name: "hello", image: "busybox", command: ["echo", "hello"] }],
};
/** @type {Record<string, object>} */
const TEMPLATES = {
  Deployment: {
    apiVersion: "apps/v1",
    spec: {
      replicas: 2,
      selector: { matchLabels: LABELS },
      template: { metadata: { labels: LABELS }, spec: POD },
    },
  },
  Service: {
    apiVersion: "v1",
    spec: { selector: LABELS, ports: [{ port: 80 }] },
  },
  ConfigMap: { apiVersion: "v1", data: { key: "value" } },
  Job: { apiVersion: "batch/v1", spec: { template: { spec: ONE_OFF } } },
  PersistentVolumeClaim: {
    apiVersion: "v1",
    spec: {
      accessModes: ["ReadWriteOnce"],
      resources: { requests: { storage: "1Gi" } },
    },
  },
  Namespace: { apiVersion: "v1" },
};

/** @param {AbortSignal} signal */
export function createView(signal) {
  const fallback = namespace() || "default";
  const [editor, results] = [new Editor(), h("div", { class: "results" })];
  let saved = "";
  const show = (/** @type {string} */ text) => {
    editor.value = text;
    saved = editor.value;
  };
  const useTemplate = (/** @type {string} */ kind) =>
    show(toYaml({ kind, metadata: { name: "web" }, ...TEMPLATES[kind] }));
  const submit = async (/** @type {boolean} */ isDryRun) => {
    fill(results);
    for (const element of buttons) element.disabled = true;
    const text = editor.value;
    try {
      // One by one and in order, so that a Namespace or CRD exists before its contents.
      for (const object of await parseManifests(text)) results.append(...(await create(object, fallback, isDryRun)));
      if (!isDryRun && !results.querySelector(".bad")) saved = text;
    } catch (error) {
      results.append(errorNotice(error));
    }
    for (const element of buttons) element.disabled = false;
  };
  const buttons = [button("Dry run", () => submit(true)), button("Create", () => submit(false), { style: "primary" })];
  const file = h("input", {
    type: "file",
    accept: ".yaml,.yml,.json",
    hidden: true,
  });
  file.addEventListener("change", async () => file.files?.[0] && show(await file.files[0].text()));
  const templates = select(
    "Template",
    Object.keys(TEMPLATES).map((kind) => [kind, kind]),
    "Deployment",
    useTemplate,
  );
  const toolbar = h(
    "div",
    { class: "toolbar" },
    templates,
    button("Open file…", () => file.click()),
    file,
    h("span", { class: "spacer" }),
    ...buttons,
  );
  useTemplate("Deployment");
  guardUnsaved(signal, () => editor.value !== saved);
  const title = heading("Create from YAML", `Objects without a namespace go to ${fallback}. Separate several with ---`);
  return h("div", { class: "page full" }, title, results, h("div", { class: "card grow" }, toolbar, editor.element));
}

/**
 * Creates one object and returns the messages about it.
 * @param {KubeObject} object
 * @param {string} fallback The namespace, unless the object names one.
 * @param {boolean} isDryRun
 */
async function create(object, fallback, isDryRun) {
  /** @type {string[]} */
  const warnings = [];
  try {
    if (!kindOf(object)) await discover();
    const kind = kindOf(object);
    if (!kind) throw new ApiError(404, `the cluster has no kind ${object.kind} in ${object.apiVersion}`);
    const created = await request(
      pathOf({ ...kind, apiVersion: object.apiVersion }, object.metadata?.namespace || fallback),
      {
        method: "POST",
        body: object,
        query: { ...WRITE, dryRun: isDryRun && "All" },
        onWarnings: (texts) => warnings.push(...texts),
      },
    );
    const name = `${created.kind}/${created.metadata.name}`;
    const result = isDryRun
      ? notice("good", `${name} would be created`)
      : notice("good", link(referenceTo(created)), " created");
    return [result, ...warnings.map((text) => notice("busy", text))];
  } catch (error) {
    return [notice("bad", `${object.kind}/${object.metadata?.name ?? ""}: ${ApiError.from(error).message}`)];
  }
}
