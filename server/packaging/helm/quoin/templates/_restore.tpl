{{/* What a release needs to come back from a backup. */}}

{{/* Whether root would need a generated password after a restore into a new namespace. */}}
{{- define "quoin.passwordCanBeLost" -}}
{{- with .Values }}
{{- $hasBackup := or .archive.url .archive.restoreFrom .backup.enabled .backup.restore }}
{{- $hasCertificate := and (ne .tls.source "none") .tls.clientAuth }}
{{- if and $hasBackup .auth.enabled (not .auth.existingSecret) (not $hasCertificate) }}true{{ end }}
{{- end }}
{{- end }}

{{/* Whether there are snapshots, which empty members cannot see and must wait for. */}}
{{- define "quoin.waitsForSnapshot" -}}
{{- $hasFlag := hasKey (.Values.flags | default dict) "forbid-empty-cluster" }}
{{- /* A primary keeps its guard when it gets `follow` for switchovers. */}}
{{- $guard := lookup "v1" "ConfigMap" .Release.Namespace (print (include "quoin.name" .) "-founded") }}
{{- $isExempt := or (and .Values.follow.endpoints (not $guard)) (include "quoin.lonePod" .) $hasFlag }}
{{- if and .Values.backup.enabled (not $isExempt) }}true{{ end }}
{{- end }}

{{/* The claims of the release's members that exist, separated by spaces. */}}
{{- define "quoin.existingClaims" -}}
{{- range until (int .Values.replicas) }}
{{- $name := printf "data-%s-%d" (include "quoin.name" $) . }}
{{- with (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $name).metadata }}
{{- if not .deletionTimestamp }} {{ $name }}{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Init containers that make the first member from backup.restore. They overwrite no data. */}}
{{- define "quoin.restoreContainers" -}}
{{- $pod := include "quoin.lonePod" . }}
{{- $url := printf "%s://%s.%s:2380" (include "quoin.scheme" .) $pod (include "quoin.domain" .) }}
{{- $file := print "/backup/" .Values.backup.restore -}}
- name: find
  {{- include "quoin.shellContainer" . | nindent 2 }}
  command: [sh, -c, "ls -l /backup && ls {{ $file }}"]
  volumeMounts:
    - {name: backup, mountPath: /backup, readOnly: true}
- name: restore
  {{- include "quoin.container" . | nindent 2 }}
  command:
    - quoinctl
    - snapshot
    - restore
    - {{ $file }}
    - --data-dir=/var/lib/quoin/data
    - --name={{ $pod }}
    - --initial-cluster={{ $pod }}={{ $url }}
    - --initial-advertise-peer-urls={{ $url }}
    # The ids derive from the token, and no two restores may share them.
    - --initial-cluster-token=$(POD_UID)
    {{- /*
    A second restore must not give out the revisions of the first again, so the bump grows faster
    than a cluster writes. Without `lookup`, as under Argo CD, each rendering must be the same.
    */}}
    {{- $bump := 3000000000 }}
    {{- if lookup "v1" "PersistentVolumeClaim" .Release.Namespace (include "quoin.backupClaim" .) }}
    {{- $bump = sub (now | unixEpoch | int64) 1790000000 | mul 100000 | max $bump }}
    {{- end }}
    - --bump-revision={{ $bump }}
    - --mark-compacted
    {{- range $flag, $value := pick (.Values.flags | default dict) "backend-engine" "wal-dir" }}
    {{- if $value }}
    - {{ printf "--%s=%s" $flag $value | quote }}
    {{- end }}
    {{- end }}
    {{- if .Values.encryption.existingSecret }}
    - --encryption-key-file=/etc/quoin/encryption/key
    {{- end }}
  env:
    - {name: ETCDCTL_RESTORE_ONCE, value: "true"}
    - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
    - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
  resources: {{- toYaml .Values.resources | nindent 4 }}
  volumeMounts:
    - {name: data, mountPath: /var/lib/quoin}
    - {name: backup, mountPath: /backup, readOnly: true}
    {{- if .Values.encryption.existingSecret }}
    - {name: encryption, mountPath: /etc/quoin/encryption, readOnly: true}
    {{- end }}
    {{- with .Values.extraVolumeMounts }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
