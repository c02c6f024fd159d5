# Programs that are run, listened to and removed; a page behind the apiserver.

# Without a probe the pod is Ready before its server listens.
$ kubectl run web --image=nginx:1.14.2 --overrides='{"spec":{"containers":[{"name":"web","image":"nginx:1.14.2","ports":[{"containerPort":80}],"readinessProbe":{"tcpSocket":{"port":80},"periodSeconds":1,"timeoutSeconds":30}}]}}'
$ kubectl wait pod/web --for=condition=Ready --timeout=60s
$ kubectl get --raw /api/v1/namespaces/$NAMESPACE/pods/web/proxy/
# They wait for a line, since nobody hears what a program says before its client is attached.
$ echo typed | kubectl run once --image=busybox --restart=Never --rm -i --quiet -- sh -c 'read line; echo $line and done'
$ echo typed | kubectl run failing --image=busybox --restart=Never --rm -i --quiet -- sh -c 'read line; exit 4'
$ kubectl get pod --no-headers
