{{- /*
Members cannot read the snapshots' volume, so after the loss of all theirs they would found an empty
cluster. This ConfigMap forbids that once a cluster has run. As a hook it outlives the release, like
the snapshots. An upgrade does not wait for the cluster, which may be down, unless it mends an
install that never got as far as this hook. So only a failed release lacks the ConfigMap, and its
backup Job reports that.
*/}}
{{- if and (include "quoin.waitsForSnapshot" .) (not .Values.portable) }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quoin.name" .) }}
{{- $name := print (include "quoin.name" .) "-founded" }}
{{- $isReady := ($running.status).readyReplicas }}
{{- $wasWanted := or (not $running) (toJson $running.spec | contains (quote $name)) }}
{{- $exists := lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- $isOwed := and .Release.IsUpgrade $wasWanted (not $exists) (not $isReady) }}
{{- $hook := ternary "post-upgrade" "post-install" $isOwed }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "quoin.metadata" (list . "-founded") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ if or $isReady (not $wasWanted) }}pre-upgrade{{ else }}{{ $hook }}{{ end }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  ETCD_FORBID_EMPTY_CLUSTER: "true"
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "quoin.metadata" (list . "-founded") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  template:
    {{- include "quoin.jobPod" (dict "top" . "name" "founded" "restartPolicy" "OnFailure"
      "arguments" (list "--command-timeout=10m" "member" "list")) | nindent 4 }}
{{- end }}
