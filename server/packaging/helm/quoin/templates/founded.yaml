{{- /*
Members cannot read the snapshots' volume, so after the loss of all theirs they would found an empty
cluster. This ConfigMap forbids that once a cluster has run. As a hook it outlives the release, like
the snapshots. An upgrade does not wait for the cluster, which may be down.
*/}}
{{- if include "quoin.waitsForSnapshot" . }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quoin.name" .) }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "quoin.metadata" (list . "-founded") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ if ($running.status).readyReplicas }}pre-upgrade{{ else }}post-install{{ end }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  ETCD_INITIAL_CLUSTER_STATE: existing
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "quoin.metadata" (list . "-founded") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  template:
    {{- include "quoin.jobPod" (dict "top" . "name" "founded" "restartPolicy" "OnFailure"
      "arguments" (list "--command-timeout=10m" "member" "list")) | nindent 4 }}
{{- end }}
