# Three members in any namespace, without TLS or users. See docs/kubernetes.md.

# Gives each Pod a name in DNS. Members need these before they are ready, to form a quorum.
apiVersion: v1
kind: Service
metadata:
  name: quoin-members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quoin
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
# For clients: quoin:2379 leads to the members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: quoin
spec:
  selector:
    app.kubernetes.io/name: quoin
  ports:
    - {name: client, port: 2379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quoin
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: quoin
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quoin
spec:
  # Changing this number does not change the members of the cluster.
  replicas: 3
  serviceName: quoin-members
  # One member alone never becomes ready. Updates still replace one Pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: quoin
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quoin
    spec:
      automountServiceAccountToken: false
      # A Service named etcd would otherwise add ETCD_* variables, which Quoin reads as flags.
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: quoin
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: quoin
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: quoin
          image: quoin # kustomization.yaml sets the registry and the tag.
          # More settings, as ETCD_* variables. A member reads them at its next start.
          envFrom:
            - configMapRef: {name: quoin, optional: true}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: DOMAIN
              value: quoin-members.$(NAMESPACE).svc
          command:
            - quoin
            - --name=$(POD)
            - --data-dir=/var/lib/quoin/data
            - --listen-client-urls=http://0.0.0.0:2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --advertise-client-urls=http://$(POD).$(DOMAIN):2379
            - --initial-advertise-peer-urls=http://$(POD).$(DOMAIN):2380
            - "--initial-cluster=\
              quoin-0=http://quoin-0.$(DOMAIN):2380,\
              quoin-1=http://quoin-1.$(DOMAIN):2380,\
              quoin-2=http://quoin-2.$(DOMAIN):2380"
            - --initial-cluster-token=quoin-$(NAMESPACE)
            - --auto-compaction-retention=1h
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # /livez needs no quorum, so a member is not restarted because the others are down.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          # Quoin sizes its caches and budgets by the limit.
          resources:
            requests: {cpu: 250m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quoin}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 8Gi}
