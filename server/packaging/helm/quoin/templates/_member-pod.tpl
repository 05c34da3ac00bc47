{{/* The StatefulSet's Pod template. */}}
{{- define "quoin.memberPod" -}}
{{- $name := include "quoin.name" . }}
{{- /* With root's credentials in the Pod, `kubectl exec POD -- quoinctl` needs no flags. */}}
{{- $credentials := include "quoin.credentials" (dict "top" . "key" true) | fromYaml }}
{{- $secrets := merge (dict) (include "quoin.memberSecrets" . | fromYaml)
  ($credentials.secrets | default dict) -}}
metadata:
  {{- $labels := include "quoin.memberLabels" . | fromYaml }}
  labels: {{- merge $labels .Values.podLabels | toYaml | nindent 4 }}
  {{- with .Values.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .Values.serviceAccount.name | default (and .Values.serviceAccount.create $name) }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- include "quoin.podSpec" . | nindent 2 }}
  {{- include "quoin.placement" . | nindent 2 }}
  {{- with include "quoin.initContainers" . | trim }}
  initContainers: {{- . | nindent 4 }}
  {{- end }}
  containers:
    - name: quoin
      {{- include "quoin.container" . | nindent 6 }}
      command:
        - quoin
        {{- $own := include "quoin.flags" . | fromYaml }}
        {{- range $flag, $value := mergeOverwrite (dict) (.Values.flags | default dict) $own }}
        {{- if not (kindIs "invalid" $value) }}
        {{- /* toJson prints a large number without an exponent. */}}
        {{- $text := kindIs "string" $value | ternary $value (toJson $value) }}
        - {{ printf "--%s=%s" $flag $text | quote }}
        {{- end }}
        {{- end }}
      envFrom:
        {{- if not .Values.portable }}
        - configMapRef: {name: {{ $name }}-members}
        - configMapRef: {name: {{ $name }}-retained, optional: true}
        {{- end }}
        {{- if include "quoin.waitsForSnapshot" . }}
        - configMapRef: {name: {{ $name }}-founded, optional: true}
        {{- end }}
        {{- with .Values.archive.existingSecret }}
        - secretRef: {name: {{ quote . }}}
        {{- end }}
        {{- with .Values.extraEnvFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      env:
        - name: POD
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
        {{- with include "quoin.flagVariables" . | trim }}
        {{- . | nindent 8 }}
        {{- end }}
        {{- with .Values.follow.passwordSecret }}
        - name: ETCD_FOLLOW_PASSWORD
          valueFrom: {secretKeyRef: {name: {{ quote . }}, key: password}}
        {{- end }}
        {{- with concat ($credentials.env | default list) .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {name: client, containerPort: 2379}
        - {name: peer, containerPort: 2380}
        - {name: metrics, containerPort: 2381}
      # /livez needs no quorum, so a member is not restarted because the others are down.
      startupProbe:
        httpGet: {path: /livez, port: metrics}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 300
      livenessProbe:
        {{- /* With `rejoin`, a removed member fails; membership.yaml says what follows. */}}
        httpGet: {path: "/livez{{ if not .Values.portable }}?rejoin{{ end }}", port: metrics}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      readinessProbe:
        httpGet: {path: /readyz, port: metrics}
        {{- /* A single member has no peer that could hold its former address. */}}
        {{- if gt (int .Values.replicas) 1 }}
        initialDelaySeconds: {{ .Values.readinessDelaySeconds }}
        {{- end }}
        periodSeconds: 2
        timeoutSeconds: 5
      resources: {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/quoin}
        {{- include "quoin.secretMounts" $secrets | indent 8 }}
        {{- if .Values.archive.existingClaim }}
        - {name: archive, mountPath: /archive}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- $hasClaims := or .Values.archive.existingClaim .Values.backup.restore }}
  {{- if or $secrets $hasClaims .Values.extraVolumes }}
  volumes:
    {{- include "quoin.secretVolumes" $secrets | indent 4 }}
    {{- with .Values.archive.existingClaim }}
    - {name: archive, persistentVolumeClaim: {claimName: {{ quote . }}}}
    {{- end }}
    {{- if .Values.backup.restore }}
    - {name: backup, persistentVolumeClaim: {claimName: {{ include "quoin.backupClaim" . }}}}
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* Identifies that template, apart from the delay that depends on the number of replicas. */}}
{{- define "quoin.memberPodHash" -}}
{{ regexReplaceAll `\s+initialDelaySeconds: \d+` (include "quoin.memberPod" .) "" | sha256sum }}
{{- end }}
