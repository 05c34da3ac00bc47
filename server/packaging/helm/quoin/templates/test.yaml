{{- if not .Values.portable -}}
apiVersion: batch/v1
kind: Job
metadata: {{- include "quoin.metadata" (list . "-test") | nindent 2 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 1
  activeDeadlineSeconds: 240
  template:
    {{- include "quoin.jobPod" (dict "top" . "name" "test" "arguments" (list "endpoint" "health" "--cluster")) | nindent 4 }}
{{- end }}
