{{- if .Values.networkPolicy.enabled }}
{{- $name := include "quoin.name" . -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "quoin.metadata" (list . "") | nindent 2 }}
spec:
  podSelector: {{- include "quoin.members" . | nindent 4 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2380}]
      from:
        - podSelector: {{- include "quoin.members" . | nindent 12 }}
    - ports: [{port: 2379}]
      from:
        - podSelector: {{- include "quoin.members" . | nindent 12 }}
        - podSelector:
            matchExpressions:
              - key: app.kubernetes.io/name
                operator: In
                values:
                  {{- range list "-backup" "-founded" "-retain" "-root" "-test" }}
                  - {{ $name }}{{ . }}
                  {{- end }}
        {{- with .Values.networkPolicy.clients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- /* A rule with an empty `from` would admit every source. */}}
    {{- with .Values.networkPolicy.metrics }}
    - ports: [{port: 2381}]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
