{{- /* Refuses combinations of values that the schema cannot explain. Renders nothing. */}}

{{- if regexMatch "[:@][^/]*$" .Values.image.repository }}
{{- fail "image.repository must have no tag or digest; use image.tag or image.digest" }}
{{- end }}

{{- $own := include "quoin.flags" . | fromYaml }}
{{- range $flag, $_ := .Values.flags }}
{{- if or (hasKey (omit $own "initial-cluster-state") $flag) (has $flag (list "initial-cluster" "config-file" "force-new-cluster")) }}
{{- fail (printf "flags.%s conflicts with the flags that the chart sets; remove it" $flag) }}
{{- end }}
{{- end }}

{{- with .Values.forceNewClusterFrom }}
{{- if not (contains (printf "//%s." .) (include "quoin.initialCluster" $)) }}
{{- fail (printf "forceNewClusterFrom must name a member's Pod, such as %s-0" (include "quoin.name" $)) }}
{{- end }}
{{- end }}

{{- if and .Values.backup.restore (or .Values.forceNewClusterFrom .Values.follow.endpoints) }}
{{- fail "backup.restore cannot be combined with forceNewClusterFrom or follow" }}
{{- else if and .Values.backup.restore
  (not (or .Values.backup.enabled .Values.backup.existingClaim)) }}
{{- fail "backup.restore needs backup.enabled or backup.existingClaim" }}
{{- end }}

{{- if and .Values.chownVolumes (not (.Values.podSecurityContext).runAsUser) }}
{{- fail "chownVolumes needs podSecurityContext.runAsUser" }}
{{- end }}

{{- /* A release that has its generated password already keeps it, and NOTES.txt warns. */}}
{{- if and (include "quoin.passwordCanBeLost" .)
  (not (lookup "v1" "Secret" .Release.Namespace (include "quoin.passwordSecret" .))) }}
{{- fail (print "a restored cluster has the root password of its backup, so a generated one would "
  "lock root out: set auth.existingSecret and keep a copy, or use tls.clientAuth") }}
{{- end }}

{{- with .Values.tls }}
{{- if and (values .secrets | compact) (ne .source "secrets") }}
{{- fail "tls.secrets needs tls.source=secrets" }}
{{- else if and .issuerRef (ne .source "cert-manager") }}
{{- fail "tls.issuerRef needs tls.source=cert-manager" }}
{{- else if and (or .clients .dnsNames) (has .source (list "secrets" "none")) }}
{{- fail "tls.clients and tls.dnsNames need tls.source=helm or cert-manager" }}
{{- else if and $.Values.portable (has .source (list "helm" "cert-manager")) }}
{{- fail "portable needs tls.source=secrets or none, because certificates name the namespace" }}
{{- end }}
{{- end }}

{{- if and .Values.archive.url (eq .Values.archive.url .Values.archive.restoreFrom) }}
{{- fail "a copy needs an archive.url of its own; to restore this cluster's archive, leave archive.restoreFrom out" }}
{{- end }}
{{- range list .Values.archive.url .Values.archive.restoreFrom }}
{{- $onClaim := and $.Values.archive.existingClaim (hasPrefix "file:///archive/" (print . "/")) }}
{{- $url := print . "/" }}
{{- range $.Values.extraVolumeMounts }}
{{- $onClaim = or $onClaim (hasPrefix (printf "file://%s/" (trimSuffix "/" .mountPath)) $url) }}
{{- end }}
{{- if and (hasPrefix "file:" .) (not $onClaim) }}
{{- fail (printf "%s is on no shared volume; set archive.existingClaim and use file:///archive/FOLDER" .) }}
{{- end }}
{{- end }}

{{- with .Values.follow }}
{{- if and (not .endpoints) (or .caSecret .certSecret .passwordSecret) }}
{{- fail "the Secrets of follow need follow.endpoints" }}
{{- else if and .endpoints $.Values.auth.enabled (not $.Values.auth.existingSecret) }}
{{- fail "a follower gets its users from its source: set auth.existingSecret to the source's root password, or auth.enabled=false if it has no users" }}
{{- end }}
{{- end }}

{{- /* Members store their peer URLs, so one that restarts with another scheme reaches no peer. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quoin.name" .) }}
{{- $flag := print "--listen-peer-urls=" (get $own "listen-peer-urls") }}
{{- if not (has $flag (first .spec.template.spec.containers).command) }}
{{- fail "TLS cannot be turned on or off in place: keep tls.source, or install a second release that follows this one" }}
{{- end }}
{{- /*
After a rollback, Kubernetes replaces a broken Pod only once the returning Pods are ready, and those
cannot join while its member is down.
*/}}
{{- if and (lt (int $.Values.replicas) (int .spec.replicas))
  (ne (include "quoin.memberPodHash" $) (dig "metadata" "annotations" "quoin/pod-hash" "" .)) }}
{{- fail "change the Pods and scale down in two upgrades; a rollback could not undo both" }}
{{- end }}
{{- /* The API server would refuse this too, but only after the hook has removed members. */}}
{{- $claim := include "quoin.claim" $.Values.persistence | fromYaml | toJson }}
{{- if ne $claim (dig "metadata" "annotations" "quoin/claim" $claim .) }}
{{- fail "a StatefulSet's persistence cannot change in place; see \"Larger volumes\" in docs/helm.md" }}
{{- end }}
{{- end }}

{{- if not (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quoin.name" .)) }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $sameChart := dig "metadata" "labels" "helm.sh/chart" "" . | regexMatch (printf `^%s-\d+\.` $.Chart.Name) }}
{{- $sameRelease := dig "metadata" "labels" "app.kubernetes.io/instance" "" . | eq $.Release.Name }}
{{- $path := dir $.Template.BasePath }}
{{- $samePath := dig "metadata" "annotations" "quoin/chart-path" $path . | eq $path }}
{{- if and $sameChart $sameRelease $samePath (ne .metadata.name (include "quoin.name" $)) }}
{{- fail (printf "another name would replace %s by an empty cluster; keep fullnameOverride" .metadata.name) }}
{{- end }}
{{- end }}
{{- with include "quoin.foreignService" . }}
{{- fail (printf "the Service %s would also select the members; set another fullnameOverride" .) }}
{{- end }}
{{- end }}

{{- /* All sub-charts of a release share the map .Release. */}}
{{- $taken := print "quoin/" (include "quoin.name" .) }}
{{- if hasKey .Release $taken }}
{{- fail "two sub-charts would share one cluster's objects; give each its own fullnameOverride" }}
{{- end }}
{{- $_ := set .Release $taken true }}
