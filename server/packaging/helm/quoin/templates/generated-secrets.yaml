{{- /*
Each Secret is generated once and then read back. They are immutable: where `lookup` is empty, the
API server refuses the second rendering, which would otherwise replace the CAs of a running cluster.
The password and the CAs outlive the release, as its volumes do.
*/}}
{{- $name := include "quoin.name" . }}
{{- $days := 3650 }}

{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace (print $name "-root")).data }}
{{- $pods := (lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec | toJson }}
{{- if and (not $data) (contains (print $name "-root" | quote) $pods) }}
{{- fail (print "the Secret " $name "-root is gone, and a new one would not be root's password; put it "
  "back, or run `quoinctl user passwd root` in a Pod and set auth.existingSecret") }}
{{- else if and (not $data) .Release.IsInstall (include "quoin.existingClaims" .)
  (or (eq .Values.tls.source "none") (not .Values.tls.clientAuth)) }}
{{- fail (print "the members' claims exist, but not the Secret " $name "-root; put it back, or name "
  "root's password in auth.existingSecret") }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "quoin.metadata" (list . "-root") | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
immutable: true
data: {{- $data | default (dict "password" (randAlphaNum 32 | b64enc)) | toYaml | nindent 2 }}
{{- end }}

{{- if eq .Values.tls.source "helm" }}
{{- $cas := dict }}
{{- range $side := list "client" "peer" }}
{{- $ca := genCAWithKey (printf "%s %s CA" $name $side) $days (genPrivateKey "ecdsa") }}
{{- with (lookup "v1" "Secret" $.Release.Namespace (print $name "-ca-" $side)).data }}
{{- $ca = buildCustomCert (get . "tls.crt") (get . "tls.key") }}
{{- end }}
{{- $_ := set $cas $side $ca }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "quoin.metadata" (list $ (print "-ca-" $side)) | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
type: kubernetes.io/tls
immutable: true
data:
  tls.crt: {{ b64enc $ca.Cert }}
  tls.key: {{ b64enc $ca.Key }}
{{- end }}

{{- range include "quoin.certificates" . | fromYaml }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "quoin.metadata" (list $ .suffix) | nindent 2 }}
type: kubernetes.io/tls
immutable: true
data:
  {{- $ca := get $cas .ca }}
  {{- $advice := printf "the CA of the Secret %s%s is gone; put %s-ca-%s back, or delete the certificates that it issued too, upgrade, and delete all Pods" $name .suffix $name .ca }}
  {{- with (lookup "v1" "Secret" $.Release.Namespace (print $name .suffix)).data }}
  {{- if ne (get . "ca.crt") (b64enc $ca.Cert) }}{{ fail $advice }}{{ end }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- $issued := genPrivateKey "ecdsa"
    | genSignedCertWithKey .commonName (.ipAddresses | default list) (.dnsNames | default list) $days $ca }}
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $issued.Cert }}
  tls.key: {{ b64enc $issued.Key }}
  {{- end }}
{{- end }}
{{- end }}
