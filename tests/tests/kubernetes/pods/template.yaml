# The template that a seed expands into one case: a pod, and the steps that run it on both clusters.
#
#   one_of: [A, B]          one of the values; `~` leaves the member out
#   percent: N, then: A     A in N% of the cases
#   all_of: [A, B]          the values merged: mappings by key, lists one after the other
#   times: N, each: A       N values of A merged, with @I@ as the index
#
# @POD@ is the pod's name, @URL@ its path in the API, @PORT@ a free port, and @HOST@ a directory on the node. `main` is the
# first container. `Step` in case.rs describes the steps. Modes are decimal.

parts:
- &ended 'phase: (Succeeded|Failed)'
- &log GET @URL@/log?container=main
- &events GET /api/v1/namespaces/default/events?fieldSelector=involvedObject.name%3D@POD@
- &mode {one_of: [~, ~, 256, 288, 384, 420, 493, 511, 0]}
- &items
  one_of:
  - ~
  - [{key: a, path: a, mode: *mode}, {key: b, path: d/b, mode: *mode}]
  - - {key: a, path: {one_of: [./a, d/./a, d//a, "a b", .hidden, d/e/f/a, "é:a", a..b]}, mode: *mode}
    - {key: empty, path: d/b}
- &fields
  - {path: a, fieldRef: {fieldPath: {one_of: [metadata.name, metadata.labels, metadata.uid, "metadata.annotations['note']"]}}, mode: *mode}
  - path: d/b
    resourceFieldRef: {containerName: main, resource: {one_of: [requests.cpu, requests.memory]}, divisor: {one_of: [~, "1"]}}
- &claim {accessModes: [ReadWriteOnce], storageClassName: "", volumeName: "@POD@-@I@", resources: {requests: {storage: 1Mi}}}
- &on_node {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}
- &host_directory {shell: 'mkdir -p @HOST@/@I@/d; cd @HOST@/@I@; echo a >a; echo b >d/b; chmod 640 a; ln -s d link'}
- &helper
  image: pod:plain
  imagePullPolicy: Never
  volumeMounts: [{name: state, mountPath: /state}]
- &listens {main: {env: [{name: LISTEN, value: ":@PORT@"}], ports: [{name: web, containerPort: "@PORT@"}]}}
- &is_ready {request: GET @URL@, until: 'containerStatuses.main.ready: true'}
- &restarted
  - {request: *log, until: 'run 2: observed', compare: second log}
  - {request: GET @URL@, until: '(?s)main.restartCount: 1.*main.started: true', compare: restarted}
  - {request: "GET @URL@/log?container=main&previous=true", compare: previous log}
- &deletion
  all_of:
  - one_of:
    - {main: {env: [{name: ON_STOP, value: {one_of: [ignore, default]}}]}, pod: {spec: {terminationGracePeriodSeconds: 2}}}
    - main: {env: [{name: ON_STOP, value: {one_of: ["0", "3"]}}]}
    - main:
        lifecycle:
          preStop:
            one_of:
            - exec: {command: [sh, -c, "echo preStop >>/state/trace"]}
            - exec: {command: [sh, -c, "echo preStop fails >>/state/trace; exit 1"]}
            - sleep: {seconds: {one_of: [0, 1]}}
    - main:
        env: [{name: LISTEN, value: ":@PORT@"}]
        lifecycle: {preStop: {httpGet: {port: "@PORT@", path: {one_of: [/hook, hook, "/from/a?/hook", /status/500]}}}}
  - steps:
    - {request: DELETE @URL@}
    - {request: GET @URL@, until: *ended, compare: deleted}

- &volume
  all_of:
  - one_of:
    - pod:
        spec:
          volumes:
          - all_of:
            - name: v@I@
            - one_of:
              - emptyDir: {sizeLimit: {one_of: [~, 8Mi]}}
              - emptyDir: {medium: Memory, sizeLimit: 8Mi}
              - configMap: {name: files, items: *items, defaultMode: *mode}
              - secret: {secretName: files, items: *items, defaultMode: *mode}
              - one_of: [{configMap: {name: absent, optional: true}}, {secret: {secretName: files, optional: true, items: [{key: absent, path: a}]}}]
              - downwardAPI: {items: *fields, defaultMode: *mode}
              - projected:
                  defaultMode: *mode
                  sources:
                  - one_of: [{configMap: {name: files, items: *items}}, {secret: {name: files, items: *items}}, {downwardAPI: {items: *fields}}]
                  - {percent: 60, then: {serviceAccountToken: {path: {one_of: [token, d/token]}, audience: {one_of: [~, other]}}}}
    - pod: {spec: {volumes: [{name: v@I@, one_of: [{configMap: {name: files, items: *items, defaultMode: *mode}}, {emptyDir: {}}]}]}}
    - one_of:
      - before: [*host_directory]
        pod: {spec: {volumes: [{name: v@I@, hostPath: {path: "@HOST@/@I@", type: {one_of: [~, Directory]}}}]}}
      - pod: {spec: {volumes: [{name: v@I@, hostPath: {path: {one_of: ["@HOST@/new/@I@", "@HOST@/new:@I@"]}, type: {one_of: [~, DirectoryOrCreate, DirectoryOrCreate]}}}]}}
      - all_of:
        - before:
          - *host_directory
          - request: POST /api/v1/persistentvolumes
            body:
              metadata: {name: "@POD@-@I@"}
              spec:
                accessModes: [ReadWriteOnce]
                capacity: {storage: 1Mi}
                nodeAffinity: *on_node
                one_of: [{local: {path: "@HOST@/@I@"}}, {hostPath: {path: "@HOST@/@I@"}}]
          finally: [{request: DELETE /api/v1/persistentvolumes/@POD@-@I@}]
        - one_of:
          - pod: {spec: {volumes: [{name: v@I@, ephemeral: {volumeClaimTemplate: {spec: *claim}}}]}}
          - before:
            - {request: POST /api/v1/namespaces/default/persistentvolumeclaims, body: {metadata: {name: "@POD@-@I@"}, spec: *claim}}
            pod: {spec: {volumes: [{name: v@I@, persistentVolumeClaim: {claimName: "@POD@-@I@", readOnly: {percent: 25, then: true}}}]}}
            finally: [{request: DELETE /api/v1/namespaces/default/persistentvolumeclaims/@POD@-@I@}]
  - main:
      volumeMounts:
      - name: v@I@
        mountPath:
          one_of:
          - /v/@I@
          - /v/@I@
          - one_of: [v/@I@, /v/@I@/, /v//@I@/., "/v/@I@ b", "/v/@I@:ro", "/v/@I@,é", /etc/app@I@, /var/run/secrets/@I@]
          - one_of: [/v/0/in@I@, /v/0/in@I@/deep]
        readOnly: {percent: 15, then: true}
        mountPropagation: {percent: 15, then: {one_of: [None, HostToContainer]}}
        one_of: [{}, {}, {}, {subPath: {one_of: [d, d/b, a, new/deep, ./d, link]}}, {subPathExpr: "by/$(POD_NAME)"}]

- &environment
  main:
    env:
    - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {percent: 50, then: {name: FIELD, valueFrom: {fieldRef: {fieldPath: {one_of: [
        metadata.uid, metadata.namespace, "metadata.labels['app']", "metadata.annotations['note']", "metadata.labels['absent']",
        spec.nodeName, spec.serviceAccountName, status.hostIP, status.hostIPs, status.podIP, status.podIPs]}}}}}
    - {percent: 40, then: {name: RESOURCE, valueFrom: {resourceFieldRef: {one_of: [
        {resource: requests.cpu, divisor: {one_of: [~, 1m]}}, {resource: limits.cpu}, {resource: requests.memory, divisor: {one_of: [~, 1M, 1Mi]}}]}}}}
    - {percent: 40, then: {name: KEY, valueFrom: {one_of: [
        {configMapKeyRef: {name: files, key: {one_of: [a, b, empty, absent, binary]}, optional: true}},
        {secretKeyRef: {name: {one_of: [files, absent]}, key: {one_of: [a, b, empty]}, optional: true}}]}}}
    - {percent: 60, then: {name: TEXT, value: &text {one_of: [
        "", "$(POD_NAME)", "$$(POD_NAME)", "$$$(POD_NAME)", "$(ABSENT)", "$(FROM_IMAGE)", "$(POD_NAME", "$()", "a$", "$$", "$(a)", "$(LATER)",
        "$(KUBERNETES_SERVICE_PORT)", "a=b c", "two\nlines", "é\t\"'\\"]}}}
    - {percent: 40, then: {name: {one_of: [LATER, TEXT, FROM_IMAGE, HOME, HOSTNAME, KUBERNETES_PORT, a, "odd name", 1.x-y]}, value: later}}
    envFrom:
    - {percent: 30, then: {configMapRef: {name: {one_of: [files, absent]}, optional: true}, prefix: {one_of: [~, P_]}}}
    - {percent: 30, then: {secretRef: {name: files}, prefix: {one_of: [~, S_]}}}
    command: {percent: 40, then: [{one_of: [main, /bin/main]}, {one_of: [~, *text]}]}
    args: {percent: 40, then: [*text, *text]}
    workingDir: {percent: 25, then: {one_of: [/tmp, /new/directory, /data]}}
  pod: {spec: {enableServiceLinks: {percent: 30, then: false}, automountServiceAccountToken: {percent: 40, then: false}}}

- &security
  pod:
    spec:
      securityContext:
        runAsUser: {percent: 30, then: {one_of: [0, 1000, 2000]}}
        fsGroup: {percent: 40, then: {one_of: [0, 1002, 3000]}}
        fsGroupChangePolicy: {percent: 20, then: {one_of: [Always, OnRootMismatch]}}
        supplementalGroups: {percent: 30, then: {one_of: [[5000], [1002, 10, 5000]]}}
        seccompProfile: {percent: 30, then: &seccomp {type: {one_of: [RuntimeDefault, Unconfined]}}}
      shareProcessNamespace: {percent: 15, then: true}
      hostIPC: {percent: 5, then: true}
  main:
    securityContext:
      one_of: [{}, {}, {runAsUser: {one_of: [0, 1000, 2000]}, runAsGroup: {one_of: [~, 0, 1001, 2001]}}, {runAsUser: 1000, runAsNonRoot: true}, {runAsGroup: 2001}]
      readOnlyRootFilesystem: {percent: 25, then: true}
      allowPrivilegeEscalation: {percent: 30, then: {one_of: [true, false]}}
      seccompProfile: {percent: 15, then: *seccomp}
      capabilities:
        percent: 40
        then:
          add: {one_of: [~, [NET_ADMIN], [NET_BIND_SERVICE, SYS_TIME], [chown], [NET_RAW]]}
          drop: {one_of: [~, [ALL], [all], [NET_RAW, MKNOD], [CHOWN]]}

- &network
  pod:
    spec:
      all_of:
      - one_of:
        - dnsPolicy: {one_of: [~, Default, ClusterFirstWithHostNet]}
        - dnsPolicy: {one_of: [~, Default, ClusterFirstWithHostNet, None]}
          dnsConfig:
            nameservers: {one_of: [[192.0.2.53], [192.0.2.53, 192.0.2.53], [192.0.2.53, 192.0.2.54, 192.0.2.55]]}
            searches: {one_of: [~, [example.com], [svc.cluster.local, example.com.]]}
            options: {one_of: [~, [{name: ndots, value: "2"}], [{name: edns0}]]}
        hostAliases:
          percent: 25
          then: [{ip: 192.0.2.7, hostnames: [one, two.example]}, {ip: {one_of: [192.0.2.7, "2001:db8::1", 127.0.0.1]}, hostnames: [three]}]
      - one_of:
        - {}
        - hostNetwork: true
        - {hostname: {one_of: [~, named]}, subdomain: {one_of: [~, sub]}, setHostnameAsFQDN: {one_of: [~, true]}}
        - hostnameOverride: {percent: 40, then: other.example}
          securityContext:
            sysctls:
            - one_of:
              - {name: kernel.shm_rmid_forced, value: "1"}
              - {name: net.ipv4.ip_local_port_range, value: 40000 50000}
              - {name: net/ipv4/ip_unprivileged_port_start, value: "80"}

- &other_containers
  all_of:
  - percent: 20
    then:
      pod: {spec: {initContainers: [{name: init, all_of: [*helper], command: [sh, -c, "echo init >>/state/trace; id >/dev/termination-log"]}]}}
  - percent: 15
    then:
      pod:
        spec:
          initContainers:
          - name: sidecar
            all_of: [*helper]
            restartPolicy: Always
            command: [sh, -c, "trap 'grep -c ended /state/trace >/dev/termination-log; exit 0' TERM; : >/state/sidecar; sleep 999 & wait"]
      steps: [{shell: 'until [ -e @HOST@/state/sidecar ]; do sleep 0.1; done'}]
  - percent: 15
    then: {main: {lifecycle: {postStart: {one_of: [{exec: {command: [sh, -c, "echo postStart >>/state/trace"]}}, {sleep: {seconds: 1}}]}}}}

- &probes
  one_of:
  - {}
  - all_of:
    - *listens
    - main:
        readinessProbe:
          periodSeconds: 1
          timeoutSeconds: 30
          httpGet:
            port: {one_of: ["@PORT@", web]}
            httpHeaders: {percent: 40, then: [{one_of: [{name: Host, value: example.com}, {name: Accept, value: ""}, {name: user-agent, value: mine}, {name: X-One, value: a b}]}]}
    - one_of:
      - main: {readinessProbe: {httpGet: {path: {one_of: [
          ~, plain, "/a b", /é, /a%2Fb, "/a?b=c&d", "/a#b", /a/../b, //a, /100%, /status/204, /status/304, /status/399,
          "/from/a?/b", "/from/a?b", "/from/a?../b", "/from/a?http://elsewhere.example/", /status/201]}}}}
        steps: [*is_ready]
      - main: {readinessProbe: {httpGet: {path: {one_of: [
          /status/400, /status/503, "/from/a?/missing", "/from/a?missing", "/from/a?./missing", "/from/a?../missing"]}}}}
        steps: [{request: *events, until: 'statuscode: [45]'}]
  - one_of:
    - all_of: [*listens, {main: {startupProbe: {tcpSocket: {port: {one_of: ["@PORT@", web]}}, periodSeconds: 1, failureThreshold: 100}}, steps: [*is_ready]}]
    - main: {readinessProbe: {exec: {command: [test, "$(LITERAL)", "=", text]}, periodSeconds: 2, timeoutSeconds: 30}, env: [{name: LITERAL, value: text}]}
      steps: [*is_ready]
    - main: {readinessProbe: {exec: {command: [sh, -c, "echo not yet; exit 2"]}, periodSeconds: 2, timeoutSeconds: 30}}
      steps: [{request: *events, until: 'Readiness probe failed: not yet'}]
    # The servers of fixtures.sh, at an address of the sandbox that both nodes reach.
    - main: {readinessProbe: {httpGet: {scheme: HTTPS, host: 192.0.2.1, port: {one_of: [19001, 19002, 19003, 19004, 19005]}}, periodSeconds: 2, timeoutSeconds: 30}}
      steps: [*is_ready]
    - pod: {spec: {readinessGates: [{conditionType: example.com/gate}]}}

- &exec
  one_of:
  - {shell: "kubectl exec @POD@ -c main -- sh -c '. /bin/observe; cd /sys/fs/cgroup; grep -s . memory.swap.max memory.oom.group pids.max; exit 7' 2>/dev/null", compare: exec}
  - {shell: "kubectl exec @POD@ -c main -- sh -c 'echo out; echo error >&2; kill -9 $$' 2>@HOST@/errors; sed 's/^/stderr /' @HOST@/errors", compare: exec}
  - {shell: "seq 200000 | kubectl exec -i @POD@ -c main -- cat | md5sum", compare: exec}
  - {shell: "kubectl exec @POD@ -c main -- absent >/dev/null 2>&1", compare: exec of a missing command}
  # The process ends while its input is open, and the client stops reading while the process still writes.
  - {shell: "cd @HOST@; mkfifo input; exec 3<>input; seq 9 >&3; kubectl exec -i @POD@ -c main -- head -n 1 <&3", compare: exec that ends first}
  - {shell: "kubectl exec @POD@ -c main -- seq 1000000 2>/dev/null | head -n 1", compare: exec without a reader}
  # The client dies while the process has unread input.
  - compare: exec without a client
    shell: |
      cd @HOST@/state; mkfifo input; exec 3<>input; printf 'first\nsecond\n' >&3
      kubectl exec -i @POD@ -c main -- sh -c 'cd /state; read a; : >began; until [ -e go ]; do sleep 0.1; done; cat >rest; : >done' <&3 &
      until [ -e began ]; do sleep 0.1; done; kill -9 $!; wait; sleep 1; : >go
      until [ -e done ]; do sleep 0.1; done; cat rest

# A container cannot see its pod's cgroup, so this reads it on the host. systemd writes a uid with underscores.
- &pod_cgroup
  compare: pod cgroup
  shell: |
    while kubectl get pod @POD@ -o 'jsonpath={.status.conditions[*].type}' | grep -q PodResizeInProgress; do sleep 1; done
    uid=$(kubectl get pod @POD@ -o 'jsonpath={.metadata.uid}' | tr - '?')
    for group in $(find /sys/fs/cgroup -name "*pod$uid*" -prune 2>/dev/null); do
      cd "$group" && grep -s . memory.max cpu.max cpu.weight memory.limit_in_bytes cpu.cfs_quota_us cpu.shares
    done | sed 's/:/: /' | grep . || echo "no cgroup for $uid"

- &resources
  one_of:
  - {}
  - main: {resources: {one_of: [{requests: {cpu: 1m}}, {limits: {memory: 100M}}, {requests: {cpu: 15m, memory: 10Mi}, limits: {cpu: 1500m}}]}}
  - main: {resources: &sized {requests: {cpu: 20m, memory: 32Mi}, limits: {cpu: 900m, memory: 64Mi}}}
    steps:
    - one_of:
      - request: PATCH @URL@/resize
        body: {spec: {containers: [{name: main, resources: {one_of: [
          {requests: {cpu: 30m}}, {limits: {cpu: 700m}}, {limits: {memory: 96Mi}}, {requests: {memory: 16Mi}, limits: {memory: 48Mi}}]}}]}}
    # Both nodes also agree while the resize is in progress, so this waits for the new value.
    - request: GET @URL@
      until: 'main.resources.(requests.cpu: 30m|limits.cpu: 700m|limits.memory: (96|48)Mi)'
      compare: resized
    - {shell: "kubectl exec @POD@ -c main -- sh -c 'cd /sys/fs/cgroup; grep -s . memory.max memory.swap.max memory.oom.group cpu.max cpu.weight memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us cpu/cpu.shares'", compare: resized cgroup}
    - *pod_cgroup

- &exit {shell: {one_of: ['echo 1 1<>@HOST@/state/control', 'echo 255 1<>@HOST@/state/control']}}
- &success {shell: 'echo 0 1<>@HOST@/state/control'}
- &ending
  one_of:
  - {all_of: [*deletion], pod: {spec: {restartPolicy: {one_of: [Always, OnFailure, Never]}}}}
  - {all_of: [*deletion]}
  - one_of:
    - {pod: {spec: {restartPolicy: Never}}, steps: [{one_of: [*exit, *success]}, &finished {request: GET @URL@, until: *ended, compare: finished}]}
    - {pod: {spec: {restartPolicy: OnFailure}}, steps: [*success, *finished]}
    - steps: [{request: PATCH @URL@, body: {spec: {activeDeadlineSeconds: 1}}}, {request: GET @URL@, until: 'main.state.terminated', compare: deadline}]
  - all_of:
    - one_of:
      - {pod: {spec: {restartPolicy: Always}}, steps: [{one_of: [*exit, *success]}]}
      - {pod: {spec: {restartPolicy: OnFailure}}, steps: [*exit]}
      - pod: {spec: {restartPolicy: Never}}
        main: {restartPolicy: Never, restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [1, 255]}}]}
        steps: [*exit]
      - main: {livenessProbe: {exec: {command: [sh, -c, "! rm /state/sick"]}, periodSeconds: 2, timeoutSeconds: 30, failureThreshold: 1}}
        steps: [{shell: ': >@HOST@/state/sick'}]
      - steps: [{request: PATCH @URL@, body: {spec: {containers: [{name: main, image: pod:next}]}}}]
    - steps: *restarted

# A pod that runs, is observed from inside, and then ends in one of many ways.
- &running
  all_of:
  - main:
      image: {one_of: [pod:plain, pod:plain, pod:user-name, pod:user-id, pod:user-unlisted, pod:user-and-group, pod:volume, pod:healthcheck, pod:stop-signal, pod:working-dir]}
      one_of: [{}, {}, {terminationMessagePath: /tmp/message, env: [{name: MESSAGE, value: /tmp/message}]}]
    steps:
    # Some combinations of mounts cannot start.
    - request: GET @URL@
      until: 'main.state.running|(waiting|terminated).reason: \w*(Error|CannotRun)'
      skip_rest_if: '(waiting|terminated).reason: \w*(Error|CannotRun)'
    - {request: *log, until: 'run 1: observed'}
  - *environment
  - *security
  - *network
  - {times: 3, each: *volume}
  - *other_containers
  - *probes
  - steps:
    - {request: GET @URL@, until: '(?m)^podIP', compare: running}
    - {request: *log, compare: log}
    - *pod_cgroup
    - {percent: 50, then: *exec}
  - percent: 10
    then:
      pod: {spec: {volumes: [{name: labels, downwardAPI: {items: [{path: all, fieldRef: {fieldPath: metadata.labels}}]}}]}}
      main: {volumeMounts: [{name: labels, mountPath: /labels}, {name: state, mountPath: /labels/inside}]}
      steps:
      - {request: PATCH @URL@, body: {metadata: {labels: {added: later}}}}
      - shell: kubectl exec @POD@ -c main -- sh -c 'cd /labels; until grep -q later all; do sleep 0.2; done; ls inside/control; cat all'
        compare: updated volume
  - percent: 8
    then:
      steps:
      - request: PATCH @URL@/ephemeralcontainers
        body: {spec: {ephemeralContainers: [{name: debug, all_of: [*helper], targetContainerName: {one_of: [~, main]}, command: [sh, -c, "id; pidof main | wc -w | grep -c ^0; exit 6"]}]}}
      - {request: GET @URL@, until: 'debug.state.terminated', compare: debugged}
      - {request: "GET @URL@/log?container=debug", compare: debug log}
  - one_of:
    - all_of: [*resources, *ending]
    - all_of: [*resources, *ending]
    - all_of: [*resources, *ending]
    - one_of:
      - all_of: [*resources, *ending]
      - main: {resources: *sized, resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]}
        steps:
          all_of:
          - [{request: PATCH @URL@/resize, body: {spec: {containers: [{name: main, resources: {limits: {memory: 96Mi}}}]}}}]
          - *restarted
  - steps: [{shell: 'cd @HOST@/state; echo files: *', compare: state}]

# A pod that cannot start, or whose first container fails.
- &failing
  all_of:
  - pod: {spec: {restartPolicy: Never}}
  - one_of:
    - main:
        one_of:
        - {image: {one_of: [pod:absent, "pod:Not valid", pod:no-command, pod:user-missing]}}
        - {image: {one_of: [pod:plain, pod:user-name]}, securityContext: {runAsNonRoot: true}}
        - env: [{name: A, valueFrom: {one_of: [{configMapKeyRef: &absent {name: {one_of: [files, absent]}, key: absent}}, {secretKeyRef: *absent}]}}]
        - envFrom: [{one_of: [{configMapRef: {name: absent}}, {secretRef: {name: absent}}]}]
        - volumeMounts: [{name: state, mountPath: /v, subPathExpr: {one_of: ["$(ABSENT)", "$(UP)"]}}]
          env: [{name: UP, value: ../up}]
      steps: [{request: GET @URL@, until: 'waiting.reason: (\w*Error|Err|Invalid)', compare: failed}]
    - one_of:
      - main: {command: [{one_of: [absent, /etc/passwd, /tmp]}]}
      - main: {lifecycle: {postStart: {exec: {command: [sh, -c, "until [ -s /state/ready ]; do sleep 0.1; done; exit 1"]}}}, command: [sh, -c, "trap 'exit 9' TERM; echo >/state/ready; sleep 999 & wait"]}
      - pod: {spec: {initContainers: [{name: init, all_of: [*helper], command: [sh, -c, "exit 2"]}]}}
      - pod: {spec: {securityContext: {sysctls: [{name: kernel.msgmax, value: "9000"}]}}}
      steps: [*finished]
    - pod:
        spec:
          volumes:
          - name: v
            one_of:
            - configMap: {name: {one_of: [absent, files]}, items: [{key: absent, path: a}]}
            - secret: {secretName: absent}
            - hostPath: {path: {one_of: ["@HOST@/absent", "@HOST@/state/control"]}, type: {one_of: [Directory, File, Socket, CharDevice]}}
      main: {volumeMounts: [{name: v, mountPath: /v}]}
      steps: [{request: *events, until: FailedMount}, {request: GET @URL@, until: 'reason: ContainerCreating', compare: failed}]

# A pod that writes unusual output and exits.
- &writing
  pod: {spec: {restartPolicy: Never}}
  main:
    tty: {percent: 25, then: true}
    terminationMessagePolicy: {one_of: [File, FallbackToLogsOnError]}
    command:
    - sh
    - -c
    - one_of:
      - printf 'one\n\ntwo\r\nno newline'; exit 1
      - seq 300 >&2; exit 1
      - seq 3000 >/dev/termination-log; echo done
      - seq -s , 9000; echo next; exit 1
      - printf 'caf\303\251 \033[1m\n'; exit 1
  steps:
  - *finished
  - one_of:
    - {request: *log, compare: output}
    - {request: "GET @URL@/log?tailLines=2", compare: output}
    - {request: "GET @URL@/log?tailLines=0", compare: output}
    - {request: "GET @URL@/log?limitBytes=5", compare: first bytes}
    - {request: "GET @URL@/log?follow=true", compare: output}
    - {request: "GET @URL@/log?previous=true", compare: output}

# A pod that a client attaches to. Either the process or the client ends first.
- &attached
  pod: {spec: {restartPolicy: Never}}
  main:
    stdin: true
    command: [sh, -c, 'while read -r a; do echo "read: $a"; : >/state/$a; [ $a != quit ] || exit 4; done; echo "end of input"; exit 5']
  all_of:
  - steps: [{request: GET @URL@, until: main.state.running}]
  - one_of:
    - main: {stdinOnce: true}
      steps: [{shell: 'echo one | kubectl attach -qi @POD@ >/dev/null', compare: attach}]
    - main: {stdinOnce: {one_of: [~, true]}}
      steps: [{shell: 'cd @HOST@; mkfifo input; exec 3<>input; echo quit >&3; kubectl attach -qi @POD@ <&3 >/dev/null', compare: attach}]
    - main: {stdinOnce: true}
      steps:
      - &killed_client
        shell: |
          cd @HOST@; mkfifo input; exec 3<>input; echo one >&3; kubectl attach -qi @POD@ <&3 >/dev/null &
          until [ -e state/one ]; do sleep 0.1; done; kill -9 $!
    - steps:
      - *killed_client
      - {shell: 'cd @HOST@; exec 3<>input; echo quit >&3; kubectl attach -qi @POD@ <&3 >/dev/null', compare: second attach}
  - steps: [*finished, {request: *log, compare: output}]

# Steps that run once, before all cases.
setup:
- request: POST /api/v1/namespaces/default/configmaps
  body: {metadata: {name: files}, data: {a: one, b: "two\nlines\n", empty: "", 1.odd-key: $(a)}, binaryData: {binary: Ynl0ZXM=}}
- request: POST /api/v1/namespaces/default/secrets
  body: {metadata: {name: files}, stringData: {a: secret, b: "é\n", empty: ""}}
- request: POST /api/v1/namespaces/default/services
  body: {metadata: {name: linked-service}, spec: {ports: [{name: web-ui, port: 80}, {name: dns, port: 53, protocol: UDP}]}}
# Pods that bypass the scheduler, and errors that are too rare among the cases of a short run.
- compare: pods with a node name
  shell: |
    node=$(kubectl get nodes -o 'jsonpath={.items[0].metadata.name}')
    pod() {
      echo "--- {apiVersion: v1, kind: Pod, metadata: {name: $1}, spec: {nodeName: $node, restartPolicy: Never,
        volumes: [{name: v, emptyDir: {}}], containers: [{name: c, image: 'pod:plain', command: [env], $2}], $3}}" | sed 's/^--- /---\n/'
    }
    init="initContainers: [{name: i, image: 'pod:plain', volumeMounts: [{name: v, mountPath: /v}], command: [sh, -c, 'ln -s /bin /v/out; : >/v/env']}]"
    {
      pod storage 'resources: {limits: {ephemeral-storage: 1Pi}}'
      pod pages 'resources: {limits: {cpu: 10m, hugepages-2Mi: 1Pi}}'
      pod selector '' 'nodeSelector: {a: b}'
      pod unlisted 'resources: {limits: {example.com/unlisted: 1}}'
      pod link 'volumeMounts: [{name: v, mountPath: /v, subPath: out}]' "$init"
      pod key 'env: [{name: A, valueFrom: {fileKeyRef: {volumeName: v, path: env, key: A}}}]' "$init"
    } | kubectl create -f - >/dev/null
    kubectl wait pod storage pages selector '--for=jsonpath={.status.phase}=Failed' --timeout=90s
    kubectl wait pod unlisted '--for=jsonpath={.status.phase}=Succeeded' --timeout=90s
    kubectl wait pod unlisted --for=condition=PodScheduled
    kubectl wait pod link key '--for=jsonpath={.status.containerStatuses[0].state.waiting.reason}=CreateContainerConfigError' --timeout=90s
    kubectl get pods -o 'jsonpath={range .items[*]}{.metadata.name}: {.status.reason}{"\n"}{end}'
    kubectl delete pods --all --wait=false
- compare: OOM scores
  shell: |
    container() {
      echo "{name: $1, image: 'pod:plain', resources: {requests: {memory: $2}}, $3
        command: [sh, -c, 'cat /proc/self/oom_score_adj; exec sleep 999']}"
    }
    pod() {
      echo "---
      {apiVersion: v1, kind: Pod, metadata: {name: $1}, spec: {terminationGracePeriodSeconds: 0, $2,
        initContainers: [$(container sidecar 100Mi 'restartPolicy: Always,')], containers: [$(container app 300Mi)]}}"
    }
    { pod shared 'resources: {requests: {memory: 1Gi}}'; pod critical 'priorityClassName: system-node-critical'; } | kubectl create -f -
    kubectl wait pod shared critical --for=condition=Ready --timeout=180s
    for source in 'shared -c sidecar' 'shared -c app' 'critical -c app'; do
      until score=$(kubectl logs $source) && [ -n "$score" ]; do sleep 1; done
      echo "$source: $score"
    done
    kubectl delete pod shared critical
- compare: forced deletion
  shell: |
    mkdir -p @HOST@; cd @HOST@; mkfifo output
    echo "{apiVersion: v1, kind: Pod, metadata: {name: forced}, spec: {terminationGracePeriodSeconds: 600,
      volumes: [{name: v, hostPath: {path: @HOST@}}], containers: [{name: c, image: 'pod:plain', volumeMounts: [{name: v, mountPath: /v}],
      command: [sh, -c, 'trap \"echo signal: TERM\" TERM; exec >/v/output; while :; do sleep 999 & wait; done']}]}}" | sed '1i---' | kubectl create -f -
    exec 3<output
    kubectl wait pod forced --for=condition=Ready --timeout=180s
    kubectl delete pod forced --force --grace-period=0
    # The pipe closes when the container ends.
    timeout 60 cat <&3 || echo "still running: $KUBECONFIG"

case:
  all_of:
  - before: [{shell: 'mkdir -p @HOST@/state; cd @HOST@/state; mkfifo control; : >trace; : >runs; chmod -R a+rwX .'}]
    pod:
      metadata:
        name: "@POD@"
        labels: {app: web, example.com/tier: ""}
        annotations: {note: "a \"b\"\né"}
        # It keeps the last status of a deleted pod readable.
        finalizers: [example.com/test]
      spec: {volumes: [{name: state, hostPath: {path: "@HOST@/state"}}]}
    main: {name: main, all_of: [*helper]}
  - one_of: [*running, *running, *running, {one_of: [*running, *failing, *failing, *writing, *attached]}]
  - steps: [{request: *events, compare: events}]
    finally:
    - {request: "DELETE @URL@?gracePeriodSeconds=1"}
    - {request: PATCH @URL@, body: {metadata: {$deleteFromPrimitiveList/finalizers: [example.com/test]}}}
    - {request: GET @URL@, until: 'code: 404'}

# Replacements for what differs from run to run, as regular expressions.
rewrites:
- ['\d{4}-\d\d-\d\dT[\d:.]+Z', TIME]
- ['\.\.(\d{4}_\d\d_\d\d_[\d_.]+|data_[0-9a-f]{32})', ..VERSION]
- ['kube-api-access-\w{5}', kube-api-access]
- ['(docker|containerd)://[0-9a-f]{64}', CONTAINER]
- ['docker://sha256:|docker\.io/library/', '']
- ['\bsha256:', '']
- ['kube-probe/[\d.]+', kube-probe/VERSION]
- ['\b10\.(9[6-9]|10\d|11[01])\.\d+\.\d+\b', SERVICE_IP]
# Docker keeps a carriage return before a line feed, and containerd drops one: in a log, and in a message in JSON.
- ['\r+\n', "\n"]
- ['(\\r)+\\n', '\n']
# The sandbox's resolver is at the address of Kubus' node.
- ['198\.51\.100\.2\b', HOST_IP]
# The other node is named like a word of this message.
- [invalid NODE format, invalid reference format]
# `kubectl wait` sometimes logs the watch that it has cancelled itself.
- ['(?m)^E\d{4} .*"Failed to watch".*context canceled.*\n', '']
