# Written by server/packaging/render from the Helm chart. See docs/kubernetes.md.
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: quoin-backup
  labels:
    app.kubernetes.io/name: quoin
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 24Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: quoin-backup
  labels:
    app.kubernetes.io/name: quoin
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A retry would rotate another snapshot away.
      podFailurePolicy:
        rules:
          - action: FailJob
            onExitCodes: {containerName: rotate, operator: In, values: [3]}
      # `snapshot save` waits without end for a cluster that is down.
      activeDeadlineSeconds: 1800
      template:
        metadata:
          labels:
            app.kubernetes.io/name: quoin-backup
            kuma.io/sidecar-injection: disabled
            sidecar.istio.io/inject: "false"
          annotations:
            consul.hashicorp.com/connect-inject: "false"
            linkerd.io/inject: disabled
        spec:
          restartPolicy: Never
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
          initContainers:
            - name: save
              image: quoin
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
              terminationMessagePolicy: FallbackToLogsOnError
              command:
                - quoinctl
                - --endpoints=quoin:2379
                - snapshot
                - save
                - /backup/new.db
              env:
                - name: ETCDCTL_SERIES_FILE
                  value: /backup/series
              resources:
                limits:
                  memory: 256Mi
                requests:
                  cpu: 100m
                  memory: 128Mi
              volumeMounts:
                - {name: backup, mountPath: /backup}
          containers:
            # Runs only after `save` has succeeded, so a failed run deletes nothing.
            - name: rotate
              image: busybox:1.37
              resources:
                limits:
                  memory: 256Mi
                requests:
                  cpu: 100m
                  memory: 128Mi
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
              terminationMessagePolicy: FallbackToLogsOnError
              workingDir: /backup
              command:
                - sh
                - -ec
                - |
                  # shellcheck shell=sh disable=SC2012
                  # rotate KEEP SUFFIX: gives the new snapshot its name, and keeps KEEP of its
                  # series. quoinctl continues a series only if the cluster proves that it has
                  # the history of the last snapshot.
                  name=quoin-$(date -u +%Y%m%dT%H%M%SZ)$2
                  new=new$2.db
                  if [ -s "$new.series" ]; then
                    read -r series _ <"$new.series"
                    name=$name-$series.db
                    mv "$new.series" "series$2"
                    mv "$new" "$name"
                    sync .
                    # The new snapshot stays, even if a wrong clock has given others later names.
                    ls -r quoin-*-"$series".db | sed "/^$name/d" | tail -n +"$1" | xargs -r rm -v
                  else
                    mv "$new" "$name.db"
                    sync .
                    echo "No snapshot is deleted: the proof needs 0.12.0, a finalized upgrade and a quorum."
                  fi
                  ls -l quoin-*.db
                  if [ -n "${GUARD:-}" ] && [ -z "${ETCD_FORBID_EMPTY_CLUSTER:-}" ]; then
                    echo "The snapshot is saved, but after a disaster the members would start empty. Run:"
                    echo "kubectl create configmap $GUARD --from-literal=ETCD_FORBID_EMPTY_CLUSTER=true"
                    exit 3
                  fi
                - rotate
                - "7"
                - ""
              volumeMounts:
                - {name: backup, mountPath: /backup}
          volumes:
            - name: backup
              persistentVolumeClaim:
                claimName: quoin-backup
