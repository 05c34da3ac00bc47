{{/* The flags that the chart sets, as a map. */}}
{{- define "quoin.flags" -}}
{{- $scheme := include "quoin.scheme" . }}
{{- $domain := include "quoin.domain" . }}
name: $(POD)
data-dir: /var/lib/quoin/data
listen-client-urls: {{ $scheme }}://0.0.0.0:2379
listen-peer-urls: {{ $scheme }}://0.0.0.0:2380
listen-metrics-urls: http://0.0.0.0:2381
advertise-client-urls: {{ $scheme }}://$(POD).{{ $domain }}:2379
initial-advertise-peer-urls: {{ $scheme }}://$(POD).{{ $domain }}:2380
initial-cluster-token: {{ include "quoin.name" . }}-{{ include "quoin.namespace" . }}
manage-membership: {{ empty .Values.forceNewClusterFrom }}
{{- if .Values.forceNewClusterFrom }}
force-new-cluster: true
force-new-cluster-bump-amount: "3000000000"
{{- end }}
{{- if include "quoin.lonePod" . }}
# If that Pod's volume is empty, it must not found a cluster.
initial-cluster-state: existing
{{- end }}
{{- if .Values.portable }}
initial-cluster: {{ include "quoin.initialCluster" . }}
{{- end }}
{{- if eq $scheme "https" }}
cert-file: /etc/quoin/server/tls.crt
key-file: /etc/quoin/server/tls.key
{{- if .Values.tls.clientAuth }}
trusted-ca-file: /etc/quoin/server/ca.crt
client-cert-auth: true
{{- end }}
peer-cert-file: /etc/quoin/peer/tls.crt
peer-key-file: /etc/quoin/peer/tls.key
peer-trusted-ca-file: /etc/quoin/peer/ca.crt
peer-client-cert-auth: true
# DNS lags behind a Pod's new address, so the certificate's name is checked in place of the address.
# That also keeps clients out if given Secrets share one CA.
peer-skip-client-san-verification: true
peer-cert-allowed-hostname: {{ include "quoin.name" . }}-0.{{ $domain }}
{{- end }}
{{- if .Values.encryption.existingSecret }}
encryption-key-file: /etc/quoin/encryption/key
{{- end }}
{{- with .Values.archive.url }}
archive: {{ quote . }}
{{- end }}
{{- with .Values.archive.restoreFrom }}
restore-from: {{ quote . }}
{{- end }}
{{- with .Values.follow }}
{{- if .endpoints }}
follow: {{ join "," .endpoints | quote }}
{{- end }}
{{- if .caSecret }}
follow-cacert: /etc/quoin/follow-ca/ca.crt
{{- end }}
{{- if .certSecret }}
follow-cert: /etc/quoin/follow/tls.crt
follow-key: /etc/quoin/follow/tls.key
{{- end }}
{{- if .passwordSecret }}
follow-user: {{ quote .user }}
{{- end }}
{{- end }}
{{- end }}

{{/* The Pod that runs alone during a recovery or a restore, if there is one. */}}
{{- define "quoin.lonePod" -}}
{{- if .Values.backup.restore }}{{ include "quoin.name" . }}-0
{{- else }}{{ .Values.forceNewClusterFrom | default "" }}
{{- end }}
{{- end }}

{{/*
Flags that older images would refuse, as variables, which those ignore. The server refuses a setting
that is given twice, so `flags` and `extraEnv` replace them. After --reuse-values, a value that the
former chart lacked is absent, and must mean its default.
*/}}
{{- define "quoin.flagVariables" -}}
{{- $flags := dict }}
{{- if ne (toString .Values.selfRepair) "false" }}
{{- $_ := set $flags "self-repair" "true" }}
{{- end }}
{{- if .Values.manageSpace }}{{ $_ := set $flags "manage-space" "true" }}{{ end }}
{{- if .Values.auth.enabled }}
{{- $_ := set $flags "root-password-file" "/etc/quoin/auth/password" }}
{{- $_ := set $flags "root-password-verbatim" "true" }}
{{- end }}
{{- $given := list }}
{{- range .Values.extraEnv }}{{ $given = append $given .name }}{{ end }}
{{- range $flag, $value := $flags }}
{{- $variable := print "ETCD_" $flag | upper | replace "-" "_" }}
{{- if and (kindIs "invalid" (index ($.Values.flags | default dict) $flag))
  (not (has $variable $given)) }}
- {name: {{ $variable }}, value: {{ quote $value }}}
{{- end }}
{{- end }}
{{- end }}

{{/* The Secrets that those flags name, for quoin.secretVolumes; quoin.credentials adds the key. */}}
{{- define "quoin.memberSecrets" -}}
{{- if ne .Values.tls.source "none" }}
server: {secretName: {{ include "quoin.tlsSecret" (list . "server") | quote }}}
peer: {secretName: {{ include "quoin.tlsSecret" (list . "peer") | quote }}}
{{- end }}
{{- if .Values.auth.enabled }}
auth:
  secretName: {{ include "quoin.passwordSecret" . | quote }}
  items: [{key: password, path: password}]
{{- end }}
{{- with .Values.follow.caSecret }}
follow-ca: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}
{{- with .Values.follow.certSecret }}
follow: {secretName: {{ quote . }}}
{{- end }}
{{- end }}

{{/* The members' affinity and topologySpreadConstraints. */}}
{{- define "quoin.placement" -}}
{{- $members := include "quoin.members" . | fromYaml }}
{{- $exclusive := list }}
{{- $even := list }}
{{- $preferred := list }}
{{- range $level, $key := dict "nodes" "kubernetes.io/hostname" "zones" "topology.kubernetes.io/zone" }}
  {{- $term := dict "topologyKey" $key "labelSelector" $members }}
  {{- $rule := get $.Values.spread $level }}
  {{- if eq $rule "exclusive" }}
    {{- $exclusive = append $exclusive $term }}
  {{- else if eq $rule "even" }}
    {{- $skew := dict "maxSkew" 1 "whenUnsatisfiable" "DoNotSchedule" "nodeTaintsPolicy" "Honor" }}
    {{- $even = merge $skew $term | append $even }}
  {{- else if eq $rule "preferred" }}
    {{- $preferred = dict "weight" 100 "podAffinityTerm" $term | append $preferred }}
  {{- end }}
{{- end -}}
affinity:
  {{- with .Values.nodeAffinity }}
  nodeAffinity: {{- toYaml . | nindent 4 }}
  {{- end }}
  podAntiAffinity:
    {{- with $exclusive }}
    requiredDuringSchedulingIgnoredDuringExecution: {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- with $preferred }}
    preferredDuringSchedulingIgnoredDuringExecution: {{- toYaml . | nindent 6 }}
    {{- end }}
{{- with $even }}
topologySpreadConstraints: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "quoin.initContainers" -}}
{{- if .Values.chownVolumes }}
{{- $owner := .Values.podSecurityContext }}
- name: chown
  {{- omit (include "quoin.shellContainer" . | fromYaml) "securityContext" | toYaml | nindent 2 }}
  command: [chown, -hR, "{{ int $owner.runAsUser }}:{{ int $owner.runAsGroup }}", /var/lib/quoin]
  securityContext:
    runAsNonRoot: false
    runAsUser: 0
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities: {drop: [ALL], add: [CHOWN, DAC_OVERRIDE]}
  volumeMounts:
    - {name: data, mountPath: /var/lib/quoin}
{{- end }}
{{- if .Values.backup.restore }}
{{ include "quoin.restoreContainers" . }}
{{- end }}
{{- end }}
