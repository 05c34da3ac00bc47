{{/* The parts that members and Jobs share. */}}

{{- define "quoin.podSpec" -}}
automountServiceAccountToken: false
{{- /* A Service named etcd would otherwise add ETCD_* variables, which Quoin reads as flags. */}}
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $key }}
{{ dict $key . | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{- define "quoin.container" -}}
{{- with .Values.image -}}
image: {{ required "set image.repository to where you pushed Quoin's image" .repository }}
  {{- if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
{{- with .pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- end }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The same for a container that needs a shell, which Quoin's image lacks. */}}
{{- define "quoin.shellContainer" -}}
image: {{ .Values.backup.image }}
resources: {{- toYaml .Values.jobs.resources | nindent 2 }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/*
(list $ NAME): the metadata of a Job's Pod. A service mesh's sidecar would keep the Job from ending,
so the Pod declines it, unless the values say otherwise.
*/}}
{{- define "quoin.jobMetadata" -}}
{{- $ := first . }}
{{- $name := dict "app.kubernetes.io/name" (printf "%s-%s" (include "quoin.name" $) (last .)) }}
{{- $labels := dict "sidecar.istio.io/inject" "false" "kuma.io/sidecar-injection" "disabled" }}
{{- $notes := dict "linkerd.io/inject" "disabled" "consul.hashicorp.com/connect-inject" "false" -}}
labels: {{- merge $name $.Values.jobs.podLabels $labels | toYaml | nindent 2 }}
annotations: {{- merge (dict) $.Values.jobs.podAnnotations $notes | toYaml | nindent 2 }}
{{- end }}

{{/* A claim's spec, from values with size and storageClass. */}}
{{- define "quoin.claim" -}}
accessModes: [ReadWriteOnce]
{{- if kindIs "string" .storageClass }}
storageClassName: {{ quote .storageClass }}
{{- end }}
resources:
  requests: {storage: {{ .size }}}
{{- end }}

{{/* These two take a map from names to Secret volume sources, which appear in /etc/quoin/NAME. */}}
{{- define "quoin.secretVolumes" -}}
{{- range $name, $source := . }}
- {name: {{ $name }}, secret: {{ merge (dict "defaultMode" 0440) $source | toJson }}}
{{- end }}
{{- end }}
{{- define "quoin.secretMounts" -}}
{{- range $name, $_ := . }}
- {name: {{ $name }}, mountPath: /etc/quoin/{{ $name }}, readOnly: true}
{{- end }}
{{- end }}

{{/*
The `env` and `secrets` with which quoinctl acts as root: by certificate, else by password.
Takes a dict with `top` ($) and these switches:
  password  adds the password even if there is a certificate
  key       adds the encryption key, if there is one
  optional  lets the Pod start before the Secrets exist
*/}}
{{- define "quoin.credentials" -}}
{{- $ := .top }}
{{- $optional := .optional | default false }}
{{- $tls := ne $.Values.tls.source "none" }}
{{- $certificate := and $tls $.Values.tls.clientAuth }}
{{- $key := and .key $.Values.encryption.existingSecret }}
env:
  {{- if $tls }}
  - {name: ETCDCTL_CACERT, value: /etc/quoin/client/ca.crt}
  {{- end }}
  {{- if $certificate }}
  - {name: ETCDCTL_CERT, value: /etc/quoin/client/tls.crt}
  - {name: ETCDCTL_KEY, value: /etc/quoin/client/tls.key}
  {{- end }}
  {{- if and $.Values.auth.enabled (or .password (not $certificate)) }}
  - {name: ETCDCTL_USER, value: root}
  - name: ETCDCTL_PASSWORD
    valueFrom:
      secretKeyRef: {name: {{ include "quoin.passwordSecret" $ | quote }}, key: password, optional: {{ $optional }}}
  {{- end }}
  {{- if $key }}
  - {name: ETCDCTL_ENCRYPTION_KEY_FILE, value: /etc/quoin/encryption/key}
  {{- end }}
secrets:
  {{- if $tls }}
  client:
    optional: {{ $optional }}
    secretName: {{ include "quoin.tlsSecret" (list $ ($certificate | ternary "client-root" "server")) | quote }}
    {{- if not $certificate }}
    items: [{key: ca.crt, path: ca.crt}]
    {{- end }}
  {{- end }}
  {{- if $key }}
  encryption: {secretName: {{ quote $key }}}
  {{- end }}
{{- end }}

{{/*
A Job's Pod template that runs quoinctl against the Service. Takes the dict of quoin.credentials with
  name           of the Job, after the release's; the NetworkPolicy must list it
  container      the container's name, if it differs
  arguments      of quoinctl
  env            more variables of quoinctl
  restartPolicy  Never by default
  volume         a volume source, mounted at /NAME
  then           a container that runs once quoinctl has succeeded
*/}}
{{- define "quoin.jobPod" -}}
{{- $ := .top }}
{{- $credentials := include "quoin.credentials" . | fromYaml -}}
metadata: {{- include "quoin.jobMetadata" (list $ .name) | nindent 2 }}
spec:
  restartPolicy: {{ .restartPolicy | default "Never" }}
  {{- include "quoin.podSpec" $ | nindent 2 }}
  {{ if .then }}initContainers{{ else }}containers{{ end }}:
    - name: {{ .container | default .name }}
      {{- include "quoin.container" $ | nindent 6 }}
      command:
        - quoinctl
        - --endpoints={{ include "quoin.name" $ }}:2379
        {{- toYaml .arguments | nindent 8 }}
      {{- with concat ($credentials.env | default list) (.env | default list) }}
      env: {{- toYaml . | nindent 8 }}
      {{- end }}
      resources: {{- toYaml $.Values.jobs.resources | nindent 8 }}
      volumeMounts:
        {{- include "quoin.secretMounts" $credentials.secrets | indent 8 }}
        {{- if .volume }}
        - {name: {{ .name }}, mountPath: /{{ .name }}}
        {{- end }}
  {{- with .then }}
  containers: {{- . | nindent 4 }}
  {{- end }}
  volumes:
    {{- include "quoin.secretVolumes" $credentials.secrets | indent 4 }}
    {{- if .volume }}
    - name: {{ .name }}
      {{- toYaml .volume | nindent 6 }}
    {{- end }}
{{- end }}
