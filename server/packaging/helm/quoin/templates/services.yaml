# Gives each Pod a name in DNS. Members need these before they are ready, to form a quorum.
apiVersion: v1
kind: Service
metadata: {{- include "quoin.metadata" (list . "-members") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "quoin.serviceSelector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
---
# For clients: leads to the members that are ready.
apiVersion: v1
kind: Service
metadata: {{- include "quoin.metadata" (list . "") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .Values.service.type }}
  type: {{ . }}
  {{- end }}
  selector: {{- include "quoin.serviceSelector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
