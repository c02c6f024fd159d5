// The Job of a CronJob's manual run.

/**
 * The Job that `kubectl create job --from=cronjob/NAME` makes. Its name ends in the time, as a scheduled Job's does, so
 * that the nodes count its logs and usage to the CronJob.
 * @param {KubeObject} cronJob
 */
export function manualJob(
  { apiVersion, kind, metadata: { name, namespace, uid }, spec: { jobTemplate } },
  now = Date.now(),
) {
  const metadata = {
    name: `${name}-${Math.floor(now / 1000)}`,
    namespace,
    labels: jobTemplate.metadata?.labels,
    annotations: { "cronjob.kubernetes.io/instantiate": "manual", ...jobTemplate.metadata?.annotations },
    ownerReferences: [{ apiVersion, kind, name, uid, controller: true }],
  };
  return { apiVersion, kind: "Job", metadata, spec: jobTemplate.spec };
}
