{{- /* The members that the cluster lists, and then the Pods, which may not have joined it. */}}
{{- if not .Values.portable }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}
{{- $pods = printf "%s-%d.%s:2379" (include "quoin.name" $) . (include "quoin.domain" $) | append $pods }}
{{- end }}
{{- range $suffix, $flag := dict "-test" "--cluster" "-test-pods" (print "--endpoints=" (join "," $pods)) }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "quoin.metadata" (list $ $suffix) | nindent 2 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 1
  activeDeadlineSeconds: 240
  template:
    {{- include "quoin.jobPod" (dict "top" $ "name" "test" "arguments" (list "endpoint" "health" $flag)) | nindent 4 }}
{{- end }}
{{- end }}
