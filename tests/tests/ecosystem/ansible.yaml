- hosts: localhost
  connection: local
  gather_facts: false
  tasks:
  - name: Create a Deployment
    kubernetes.core.k8s: &deployment
      wait: true
      wait_sleep: 1
      wait_timeout: "{{ limit }}"
      definition:
        apiVersion: apps/v1
        kind: Deployment
        metadata: {name: web, namespace: default}
        spec:
          selector: {matchLabels: {app: web}}
          template:
            metadata: {labels: {app: web}}
            spec:
              containers: [{name: web, image: "nginx:1.16.1"}]

  - name: Create it again, which changes nothing
    kubernetes.core.k8s: *deployment
    register: again
    failed_when: again is failed or again is changed

  - name: Find its pod
    kubernetes.core.k8s_info: &pods {kind: Pod, namespace: default, label_selectors: [app=web]}
    register: first

  - name: Copy a file into the pod
    kubernetes.core.k8s_cp:
      namespace: default
      pod: "{{ first.resources[0].metadata.name }}"
      local_path: "{{ payload }}"
      remote_path: /tmp/payload

  # The module disconnects without waiting for tar to finish.
  - name: Compare the checksums
    kubernetes.core.k8s_exec:
      namespace: default
      pod: "{{ first.resources[0].metadata.name }}"
      command: busybox sha256sum /tmp/payload
    register: copy
    until: copy.stdout[:64] == lookup('pipe', 'sha256sum ' ~ payload)[:64]
    retries: 10
    delay: 1

  - name: Scale
    kubernetes.core.k8s_scale:
      api_version: apps/v1
      kind: Deployment
      namespace: default
      name: web
      replicas: 3
      wait_sleep: 1
      wait_timeout: "{{ limit }}"
    register: scaled
    failed_when: scaled is failed or scaled.result.status.readyReplicas != 3

  - name: Drain the first pod's node
    kubernetes.core.k8s_drain:
      name: "{{ first.resources[0].spec.nodeName }}"
      delete_options: {wait_sleep: 1, wait_timeout: "{{ limit }}"}

  - name: Wait for three running pods, none of them on that node
    kubernetes.core.k8s_info: *pods
    register: last
    until:
    - last.resources | map(attribute='status.phase') == ['Running'] * 3
    - first.resources[0].spec.nodeName not in last.resources | map(attribute='spec.nodeName')
    retries: 60
    delay: 1
