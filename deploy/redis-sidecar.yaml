# A patch for the StatefulSet of your Redis: if a stopping pod has the master, holdfast switches over
# before Redis and Sentinel get TERM. Set the image, the master's name, the Secret and its keys, and
# the containers' names, then:
#
#   kubectl patch statefulset NAME --patch-file redis-sidecar.yaml
#
# Kubernetes runs the preStop hooks of all containers at once, and each hook delays only its own
# container. So Redis and Sentinel wait until holdfast has run its hook and closed its port. They wait
# at most 40 s, because after a failed liveness probe only their own container is stopped.
# A hook has one handler, so null removes any other.
spec:
  template:
    spec:
      # Redis waits at most 40 s for the switchover, whose timeout is 30 s. The rest is for saving its data.
      terminationGracePeriodSeconds: 90
      containers:
        - name: redis
          lifecycle:
            preStop:
              exec:
                command: [sh, -c, "i=0; while [ $((i += 1)) -le 40 ] && redis-cli -p 6390 PING >/dev/null 2>&1; do sleep 1; done"]
              httpGet: null
              sleep: null
        - name: sentinel
          lifecycle:
            preStop:
              exec:
                command: [sh, -c, "i=0; while [ $((i += 1)) -le 40 ] && redis-cli -p 6390 PING >/dev/null 2>&1; do sleep 1; done"]
              httpGet: null
              sleep: null
        # Serves no applications. It must not be an init container, which would be stopped last.
        - name: holdfast
          image: holdfast
          imagePullPolicy: IfNotPresent
          env:
            - {name: HOLDFAST_SENTINELS, value: "127.0.0.1:26379"}
            - {name: HOLDFAST_MASTER, value: mymaster}
            - {name: HOLDFAST_LISTEN, value: "127.0.0.1:6390"}
            # The default, 9121, is also the port of redis_exporter.
            - {name: HOLDFAST_HEALTH, value: "127.0.0.1:9190"}
            - name: HOLDFAST_REDIS_PASSWORD
              valueFrom:
                secretKeyRef: {name: redis, key: password, optional: true}
            - name: HOLDFAST_SENTINEL_PASSWORD
              valueFrom:
                secretKeyRef: {name: redis, key: sentinel-password, optional: true}
          lifecycle:
            preStop:
              exec:
                command: [/holdfast, switchover, --if-local]
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
