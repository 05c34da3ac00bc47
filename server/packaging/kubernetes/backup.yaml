# A daily snapshot of the cluster in quoin.yaml, of which the newest seven are kept.

# Room for eight snapshots at the default quota of 2 GiB.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: quoin-backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 24Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: quoin-backup
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # `snapshot save` waits without end for a cluster that is down.
      activeDeadlineSeconds: 1800
      template:
        metadata:
          labels:
            app.kubernetes.io/name: quoin-backup
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          # Always the same name, so that interrupted runs leave one partial file at most.
          initContainers:
            - name: save
              image: quoin # kustomization.yaml sets the registry and the tag.
              command: [quoinctl, --endpoints=quoin:2379, snapshot, save, /backup/new.db]
              resources: &resources
                requests: {cpu: 100m, memory: 128Mi}
                limits: {memory: 256Mi}
              securityContext: &restricted
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts: &volumes
                - {name: backup, mountPath: /backup}
          # Runs only after `save` has succeeded, so a failed run deletes nothing.
          containers:
            - name: rotate
              image: busybox:1.37
              command:
                - sh
                - -ec
                - |
                  cd /backup
                  mv new.db "quoin-`date -u +%Y%m%dT%H%M%SZ`.db"
                  sync .
                  ls -r quoin-*.db | tail -n +8 | xargs -r rm -v
              resources: *resources
              securityContext: *restricted
              volumeMounts: *volumes
          volumes:
            - name: backup
              persistentVolumeClaim: {claimName: quoin-backup}
