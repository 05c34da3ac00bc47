# Written by server/packaging/render from the Helm chart. See docs/kubernetes.md.
---
# Gives each Pod a name in DNS. Members need these before they are ready, to form a quorum.
apiVersion: v1
kind: Service
metadata:
  name: quoin-members
  labels:
    app.kubernetes.io/name: quoin
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quoin
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
---
# For clients: leads to the members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: quoin
  labels:
    app.kubernetes.io/name: quoin
spec:
  selector:
    app.kubernetes.io/name: quoin
  ports:
    - {name: client, port: 2379, targetPort: client}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quoin
  labels:
    app.kubernetes.io/name: quoin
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
  labels:
    app.kubernetes.io/name: quoin
spec:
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
        quoin/member-of: quoin
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - labelSelector:
                matchLabels:
                  app.kubernetes.io/name: quoin
              topologyKey: kubernetes.io/hostname
          preferredDuringSchedulingIgnoredDuringExecution:
            - podAffinityTerm:
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: quoin
                topologyKey: topology.kubernetes.io/zone
              weight: 100
      containers:
        - name: quoin
          image: quoin
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          terminationMessagePolicy: FallbackToLogsOnError
          command:
            - quoin
            - "--advertise-client-urls=http://$(POD).quoin-members.$(NAMESPACE).svc:2379"
            - "--auto-compaction-retention=1h"
            - "--data-dir=/var/lib/quoin/data"
            - "--initial-advertise-peer-urls=http://$(POD).quoin-members.$(NAMESPACE).svc:2380"
            - "--initial-cluster=quoin-0=http://quoin-0.quoin-members.$(NAMESPACE).svc:2380,quoin-1=http://quoin-1.quoin-members.$(NAMESPACE).svc:2380,quoin-2=http://quoin-2.quoin-members.$(NAMESPACE).svc:2380"
            - "--initial-cluster-token=quoin-$(NAMESPACE)"
            - "--listen-client-urls=http://0.0.0.0:2379"
            - "--listen-metrics-urls=http://0.0.0.0:2381"
            - "--listen-peer-urls=http://0.0.0.0:2380"
            - "--manage-membership=true"
            - "--name=$(POD)"
          envFrom:
            - configMapRef: {name: quoin-founded, optional: true}
            - configMapRef:
                name: quoin
                optional: true
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: ETCD_SELF_REPAIR, value: "true"}
            - name: DOMAIN
              value: quoin-members.$(NAMESPACE).svc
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
            httpGet: {path: "/livez", port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            initialDelaySeconds: 30
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 1Gi
          volumeMounts:
            - {name: data, mountPath: /var/lib/quoin}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 8Gi}
