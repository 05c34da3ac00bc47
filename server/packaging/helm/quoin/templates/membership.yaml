{{- if not .Values.portable }}
{{- $name := include "quoin.name" . -}}
# The list is outside the Pod template, so scaling restarts no member. Only an empty member reads it.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "quoin.metadata" (list . "-members") | nindent 2 }}
data:
  ETCD_INITIAL_CLUSTER: {{ include "quoin.initialCluster" . }}
  # For selector-guard.yaml.
  PODS_ARE_LABELLED: "true"
---
# The new list, from the moment that the Job below has removed members. The kubelet restarts a
# removed member, which joins again if it is listed. So it returns after a failed Job or a rollback,
# but not while an upgrade is about to take its Pod away.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "quoin.metadata" (list . "-retained") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-weight: "1001"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  ETCD_INITIAL_CLUSTER: {{ include "quoin.initialCluster" . }}
---
# Removes members before their Pods go. The hook sees the ConfigMap as it is before the change, and
# can fail an upgrade only if the list shrinks; `lookup` could not tell that under Argo CD, which
# also runs this hook before the first install, when neither ConfigMap nor Secrets exist.
apiVersion: batch/v1
kind: Job
metadata: {{- include "quoin.metadata" (list . "-retain") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    # After the hooks of a parent chart, which may still fail the upgrade.
    helm.sh/hook-weight: "1000"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 1
  # Below Helm's default timeout, so that no member is removed after Helm has given up.
  activeDeadlineSeconds: 240
  {{- $arguments := list "--command-timeout=10s" "member" "retain" "--previous-cluster-file=/retain/ETCD_INITIAL_CLUSTER" }}
  {{- range until (int .Values.replicas) }}
  {{- $arguments = printf "%s-%d" $name . | append $arguments }}
  {{- end }}
  {{- $volume := dict "configMap" (dict "name" (print $name "-members") "optional" true) }}
  template:
    {{- include "quoin.jobPod" (dict "top" . "name" "retain" "arguments" $arguments "volume" $volume "optional" true) | nindent 4 }}
{{- end }}
