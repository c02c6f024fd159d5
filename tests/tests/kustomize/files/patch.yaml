apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  labels: {patched: "yes"}
spec:
  template:
    spec:
      containers:
      - name: web
        env: [{name: EXTRA, value: x}, {name: COUNT, value: 2}]
        resources: {limits: {cpu: 2, memory: 2}}
