#!/bin/bash
# Spark runs a job in cluster mode: the driver's pod creates an executor's pod, and removes it again.
# shellcheck source=tests/tests/ecosystem/lib.sh
. "$(dirname "$0")/lib.sh"

environment=$(environment_of spark-submit)
export PATH=$environment/bin:$PATH JAVA_HOME=$environment/lib/jvm

mkdir image
# Spark passes the role as the first argument, and an executor's settings in variables.
cat >image/entrypoint <<'EOF'
#!/bin/bash
if [ "$1" = driver ]; then
    exec spark-submit --deploy-mode client --conf "spark.driver.bindAddress=$SPARK_DRIVER_BIND_ADDRESS" "${@:2}"
fi
options=()
for name in "${!SPARK_JAVA_OPT_@}"; do options+=("${!name}"); done
SPARK_HOME=$(find_spark_home.py)
export SPARK_HOME
exec java "${options[@]}" "-Xmx$SPARK_EXECUTOR_MEMORY" -cp "$SPARK_HOME/jars/*" \
    org.apache.spark.scheduler.cluster.k8s.KubernetesExecutorBackend --driver-url "$SPARK_DRIVER_URL" \
    --executor-id "$SPARK_EXECUTOR_ID" --cores "$SPARK_EXECUTOR_CORES" --app-id "$SPARK_APPLICATION_ID" \
    --hostname "$SPARK_EXECUTOR_POD_IP" --resourceProfileId "$SPARK_RESOURCE_PROFILE_ID" --podName "$SPARK_EXECUTOR_POD_NAME"
EOF
chmod +x image/entrypoint
cat >image/job.py <<'EOF'
from socket import gethostname

from pyspark import SparkContext

with SparkContext() as spark:
    by_host = spark.range(1, 1001, numSlices=2).map(lambda number: (gethostname(), number))
    for host, total in by_host.reduceByKey(lambda left, right: left + right).collect():
        print(f"result: {total} from {host}")
EOF
import_image spark:test "$environment" --change 'ENTRYPOINT ["/entrypoint"]' --change "ENV JAVA_HOME=$JAVA_HOME"

kubectl create serviceaccount spark
kubectl create rolebinding spark --clusterrole edit --serviceaccount default:spark
cat >spark.properties <<EOF
spark.kubernetes.container.image spark:test
spark.kubernetes.authenticate.driver.serviceAccountName spark
spark.kubernetes.driver.pod.name driver
spark.kubernetes.executor.podNamePrefix sum
spark.kubernetes.report.interval 10s
spark.executor.instances 1
spark.ui.enabled false
EOF
for role in driver executor; do
    cat >>spark.properties <<EOF
spark.$role.memory 512m
spark.$role.extraJavaOptions -XX:TieredStopAtLevel=1
spark.kubernetes.$role.request.cores 100m
spark.kubernetes.$role.volumes.hostPath.tools.options.path $environment
spark.kubernetes.$role.volumes.hostPath.tools.mount.path $environment
spark.kubernetes.$role.volumes.hostPath.tools.mount.readOnly true
EOF
done

step "Submitting the job"
server=$(kubectl config view --minify --output 'jsonpath={.clusters[0].cluster.server}')
# It watches the driver's pod until that has ended.
timeout $((2 * limit)) spark-submit --master "k8s://$server" --deploy-mode cluster --properties-file spark.properties \
    local:///job.py
equals Succeeded field pod/driver .status.phase
kubectl logs driver >driver.log
equals "result: 500500 from sum-exec-1" grep ^result: driver.log

step "Cleaning up"
eventually pod/driver kubectl get pods --output name
# The driver's pod owns its Service and its ConfigMap.
kubectl delete pod/driver --timeout "${limit}s"
eventually $'service/kubernetes\nconfigmap/kube-root-ca.crt' kubectl get services,configmaps --output name
step "Passed"
