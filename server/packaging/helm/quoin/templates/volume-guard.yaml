{{- /* Refuses to start members on claims that would give two clusters, or none. Renders nothing. */}}
{{- $name := include "quoin.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $running := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $lone := dig "metadata" "annotations" "quoin/lone-pod" "" $running }}

{{- if include "quoin.lonePod" . }}
{{- else if and $lone ($running.status).readyReplicas }}
{{- with without (include "quoin.existingClaims" . | splitList " ") "" (print "data-" $lone) }}
{{- fail (printf "%s runs a new cluster, and old volumes would form a second one; delete the claims %s"
  $lone (join " " .)) }}
{{- end }}
{{- else if and (not $running) (not (include "quoin.existingClaims" .)) }}
{{- range untilStep (int .Values.replicas) 9 1 }}
{{- $surplus := printf "data-%s-%d" $name . }}
{{- if lookup "v1" "PersistentVolumeClaim" $namespace $surplus }}
{{- fail (printf "the members would start without the data in the claim %s; raise replicas, or delete it"
  $surplus) }}
{{- end }}
{{- end }}
{{- if and (include "quoin.waitsForSnapshot" .) (not .Values.archive.url)
  (lookup "v1" "ConfigMap" $namespace (print $name "-founded")) }}
{{- fail (print "this release has had data, and its volumes are gone; set backup.restore, or to "
  "start anew delete the ConfigMap " $name "-founded") }}
{{- end }}
{{- end }}
