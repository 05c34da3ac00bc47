{{/* Sets this release's files apart on a claim that others may use too. */}}
{{- define "quoin.backupSuffix" -}}
{{- if .Values.backup.existingClaim }}-{{ .Release.Namespace }}.{{ include "quoin.name" . }}{{ end }}
{{- end }}

{{- define "quoin.rotate" -}}
# Runs only after `save` has succeeded, so a failed run deletes nothing.
- name: rotate
  {{- include "quoin.shellContainer" . | nindent 2 }}
  workingDir: /backup
  command:
    - sh
    - -ec
    - | {{- .Files.Get "files/rotate.sh" | trim | nindent 6 }}
    - rotate
    - {{ int .Values.backup.keep | quote }}
    - {{ include "quoin.backupSuffix" . | quote }}
  {{- if and (include "quoin.waitsForSnapshot" .) (not .Values.portable) }}
  env:
    - {name: GUARD, value: {{ include "quoin.name" . }}-founded}
  envFrom:
    - configMapRef: {name: {{ include "quoin.name" . }}-founded, optional: true}
  {{- end }}
  volumeMounts:
    - {name: backup, mountPath: /backup}
{{- end }}

{{- define "quoin.listingPod" -}}
metadata: {{- include "quoin.jobMetadata" (list . "list") | nindent 2 }}
spec:
  restartPolicy: Never
  {{- include "quoin.podSpec" . | nindent 2 }}
  containers:
    - name: list
      {{- include "quoin.shellContainer" . | nindent 6 }}
      command: [ls, -l, /backup]
      volumeMounts:
        - {name: backup, mountPath: /backup}
  volumes:
    - {name: backup, persistentVolumeClaim: {claimName: {{ include "quoin.backupClaim" . }}}}
{{- end }}

{{- if .Values.backup.enabled }}
{{- if not .Values.backup.existingClaim -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{- include "quoin.metadata" (list . "-backup") | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
spec: {{- include "quoin.claim" .Values.backup | nindent 2 }}
{{- if not (or .Values.portable .Values.backup.restore) }}
{{- $pod := include "quoin.listingPod" . }}
---
# Most storage classes bind a claim when a Pod first uses it, and --wait waits for that.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quoin.metadata" (list . (print "-list-" (sha256sum $pod | trunc 8))) | nindent 2 }}
spec:
  template: {{- $pod | nindent 4 }}
{{- end }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "quoin.metadata" (list . "-backup") | nindent 2 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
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
      {{- /* Always the same file, so that interrupted runs leave one partial file at most. */}}
      {{- $suffix := include "quoin.backupSuffix" . }}
      template:
        {{- include "quoin.jobPod" (dict "top" . "name" "backup" "container" "save" "key" true
          "arguments" (list "snapshot" "save" (printf "/backup/new%s.db" $suffix))
          "env" (list (dict "name" "ETCDCTL_SERIES_FILE" "value" (print "/backup/series" $suffix)))
          "volume" (dict "persistentVolumeClaim" (dict "claimName" (include "quoin.backupClaim" .)))
          "then" (include "quoin.rotate" .)) | nindent 8 }}
{{- end }}
