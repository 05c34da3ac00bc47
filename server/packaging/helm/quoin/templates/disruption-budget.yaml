{{- if .Values.podDisruptionBudget.enabled -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "quoin.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector: {{- include "quoin.members" . | nindent 4 }}
{{- end }}
