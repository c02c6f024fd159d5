# Every generator of create and run, as a manifest and on the server.

$ kubectl create deployment a --image=nginx --replicas=3 --port=80 --dry-run=client -o yaml
$ kubectl create deployment a --image=nginx --image=busybox:1 --dry-run=client -o json | python3 -m json.tool --sort-keys
$ kubectl create namespace a --dry-run=client -o yaml
$ kubectl create configmap a --from-literal=colour=blue --from-literal=size=3 --dry-run=client -o yaml
$ printf 'one=1\ntwo=2\n' > numbers.env; printf 'some\ntext\n' > text
$ kubectl create configmap a --from-literal=words="it's" --dry-run=client -o 'jsonpath={.data.words}'
$ kubectl create configmap a --from-env-file=numbers.env --dry-run=client -o yaml
$ kubectl create configmap a --from-file=text --from-file=other=numbers.env --dry-run=client -o yaml
$ kubectl create secret generic a --from-literal=password=x --type=mine/own --dry-run=client -o yaml
$ kubectl create secret docker-registry a --docker-server=r.example --docker-username=u --docker-password=p --dry-run=client -o yaml
$ kubectl create service clusterip a --tcp=80:8080 --dry-run=client -o yaml
$ kubectl create service clusterip a --clusterip=None --dry-run=client -o yaml
$ kubectl create service nodeport a --tcp=80 --node-port=30080 --dry-run=client -o yaml
$ kubectl create service loadbalancer a --tcp=80 --dry-run=client -o yaml
$ kubectl create service externalname a --external-name=example.com --dry-run=client -o yaml
$ kubectl create job a --image=busybox --dry-run=client -o yaml -- echo hello
$ kubectl create cronjob a --image=busybox --schedule='*/5 * * * *' --restart=Never --dry-run=client -o yaml -- echo hello
$ kubectl create ingress a --rule='example.com/x*=web:80' --rule='other.com/y=web:http,tls=t' --class=c --dry-run=client -o yaml
$ kubectl create poddisruptionbudget a --selector=app=web --min-available=1 --dry-run=client -o yaml
$ kubectl create priorityclass a --value=100 --description=words --dry-run=client -o yaml
$ kubectl create quota a --hard=pods=3,services=2 --dry-run=client -o yaml
$ kubectl create serviceaccount a --dry-run=client -o yaml
$ kubectl create role a --verb=get,list --resource=pods,deployments.apps --dry-run=client -o yaml
$ kubectl create clusterrole a --verb=get --non-resource-url=/metrics --dry-run=client -o yaml
$ kubectl create rolebinding a --role=a --user=jane --serviceaccount=default:x --dry-run=client -o yaml
$ kubectl create clusterrolebinding a --clusterrole=view --group=dev --dry-run=client -o yaml
$ kubectl run a --image=nginx --dry-run=client -o yaml
$ kubectl run a --image=nginx --port=80 --env=A=1 --labels=x=y --restart=Never --dry-run=client -o yaml --command -- sleep 5
$ kubectl run a --image=busybox sh --dry-run=client -o 'jsonpath={.spec.containers[0].args}'
$ kubectl create configmap a --from-literal=colour=blue
$ kubectl create configmap a --from-literal=colour=blue
$ kubectl create secret generic a --from-literal=password=x
$ kubectl create serviceaccount a
$ kubectl create role a --verb=get,list --resource=pods
$ kubectl create rolebinding a --role=a --serviceaccount=$NAMESPACE:a
$ kubectl create quota a --hard=pods=3,services=2
$ kubectl create service clusterip a --tcp=80:8080
$ kubectl create poddisruptionbudget a --selector=app=web --min-available=1
$ kubectl create ingress a --rule='example.com/x*=web:80'
$ kubectl create cronjob a --image=busybox --schedule='0 0 1 1 *' -- echo hello
$ kubectl wait --for=jsonpath='{.status.used.services}'=1 quota/a --timeout=60s
$ kubectl get configmap,secret,serviceaccount,role,rolebinding,quota,service,pdb,ingress,cronjob
$ kubectl create job a --from=cronjob/a
$ kubectl create deployment
$ kubectl create deployment a
$ kubectl create quota b --hard=pods
$ kubectl create job b --image=busybox --from=cronjob/a
