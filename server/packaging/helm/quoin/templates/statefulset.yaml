apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "quoin.metadata" (list . "") | nindent 2 }}
  {{- if not .Values.portable }}
  {{- /* For validation.yaml. The claim template will not do: the API server normalises its size. */}}
  annotations:
    quoin/claim: {{ include "quoin.claim" .Values.persistence | fromYaml | toJson | quote }}
    quoin/pod-hash: {{ include "quoin.memberPodHash" . | quote }}
    quoin/chart-path: {{ dir .Template.BasePath }}
    {{- with include "quoin.lonePod" . }}
    quoin/lone-pod: {{ . }}
    {{- end }}
  {{- end }}
spec:
  {{- with include "quoin.lonePod" . }}
  replicas: 1
  ordinals: {start: {{ splitList "-" . | last }}}
  {{- else }}
  replicas: {{ .Values.replicas }}
  {{- end }}
  serviceName: {{ include "quoin.name" . }}-members
  # One member alone never becomes ready. Updates still replace one Pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "quoin.nameLabel" . | nindent 6 }}
  template: {{- include "quoin.memberPod" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec: {{- include "quoin.claim" .Values.persistence | nindent 8 }}
