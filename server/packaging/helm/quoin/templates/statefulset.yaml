{{- $name := include "quoin.name" . }}
{{- /* With root's credentials in the Pod, `kubectl exec POD -- quoinctl` needs no flags. */}}
{{- $credentials := include "quoin.credentials" (dict "top" . "key" true) | fromYaml }}
{{- $secrets := merge (dict) (include "quoin.memberSecrets" . | fromYaml) ($credentials.secrets | default dict) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "quoin.metadata" (list . "") | nindent 2 }}
  {{- if not .Values.portable }}
  {{- /* For validation.yaml. The claim template will not do: the API server normalises its size. */}}
  annotations:
    quoin/claim: {{ include "quoin.claim" .Values.persistence | fromYaml | toJson | quote }}
    quoin/chart-path: {{ dir .Template.BasePath }}
  {{- end }}
spec:
  {{- with include "quoin.lonePod" . }}
  replicas: 1
  ordinals: {start: {{ splitList "-" . | last }}}
  {{- else }}
  replicas: {{ .Values.replicas }}
  {{- end }}
  serviceName: {{ $name }}-members
  # One member alone never becomes ready. Updates still replace one Pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "quoin.nameLabel" . | nindent 6 }}
  template:
    metadata:
      {{- $labels := include "quoin.memberLabels" . | fromYaml }}
      labels: {{- merge $labels .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- with .Values.serviceAccount.name | default (and .Values.serviceAccount.create $name) }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- include "quoin.podSpec" . | nindent 6 }}
      {{- include "quoin.placement" . | nindent 6 }}
      {{- with include "quoin.initContainers" . | trim }}
      initContainers: {{- . | nindent 8 }}
      {{- end }}
      containers:
        - name: quoin
          {{- include "quoin.container" . | nindent 10 }}
          command:
            - quoin
            {{- range $flag, $value := mergeOverwrite (dict) (.Values.flags | default dict) (include "quoin.flags" . | fromYaml) }}
            {{- if not (kindIs "invalid" $value) }}
            {{- /* toJson prints a large number without an exponent. */}}
            - {{ kindIs "string" $value | ternary $value (toJson $value) | printf "--%s=%s" $flag | quote }}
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
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            {{- with include "quoin.flagVariables" . | trim }}
            {{- . | nindent 12 }}
            {{- end }}
            {{- with .Values.follow.passwordSecret }}
            - name: ETCD_FOLLOW_PASSWORD
              valueFrom: {secretKeyRef: {name: {{ quote . }}, key: password}}
            {{- end }}
            {{- with concat ($credentials.env | default list) .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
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
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quoin}
            {{- include "quoin.secretMounts" $secrets | indent 12 }}
            {{- if .Values.archive.existingClaim }}
            - {name: archive, mountPath: /archive}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- $hasClaims := or .Values.archive.existingClaim .Values.backup.restore }}
      {{- if or $secrets $hasClaims .Values.extraVolumes }}
      volumes:
        {{- include "quoin.secretVolumes" $secrets | indent 8 }}
        {{- with .Values.archive.existingClaim }}
        - {name: archive, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- if .Values.backup.restore }}
        - {name: backup, persistentVolumeClaim: {claimName: {{ include "quoin.backupClaim" . }}}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec: {{- include "quoin.claim" .Values.persistence | nindent 8 }}
