apiVersion: apps/v1
kind: Deployment
metadata:
  name: holdfast
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: holdfast}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  template:
    metadata:
      labels: {app.kubernetes.io/name: holdfast}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The hook, and then drain.timeout.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: holdfast}
      containers:
        - name: holdfast
          image: holdfast
          envFrom:
            - configMapRef: {name: holdfast}
          env:
            # The login with which holdfast proves who is master.
            - name: HOLDFAST_REDIS_PASSWORD
              valueFrom:
                secretKeyRef: {name: redis, key: password, optional: true}
          ports:
            - {name: redis, containerPort: 6379}
            - {name: health, containerPort: 9121}
          livenessProbe:
            httpGet: {path: /healthz, port: health}
            timeoutSeconds: 3
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 2
            # A failover is no reason to take the address away: clients wait for it here.
            # They do for hold.max_wait: 45 s with Sentinel's default of down-after-milliseconds.
            failureThreshold: 25
          lifecycle:
            preStop:
              exec:
                # It matters where holdfast is a container of the master's own pod: then another node
                # is master before this one stops. Elsewhere it does nothing. The name is HOLDFAST_MASTER.
                command: [/holdfast, switchover, mymaster, --if-local]
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            # Four times hold.max_bytes, see docs/operating.md. holdfast reads this limit from its cgroup.
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
