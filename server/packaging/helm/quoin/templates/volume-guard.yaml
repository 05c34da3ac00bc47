{{- /* Refuses to start members on claims that would give two clusters, or none. Renders nothing. */}}
{{- $name := include "quoin.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $running := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $lone := dig "metadata" "annotations" "quoin/lone-pod" "" $running }}
{{- /* A forced Pod takes writes before it is ready. A restore may still be abandoned then. */}}
{{- $isForced := toJson $running.spec | contains "--force-new-cluster=" }}

{{- if include "quoin.lonePod" . }}
{{- else if and $lone (or ($running.status).readyReplicas $isForced) }}
{{- with without (include "quoin.existingClaims" . | splitList " ") "" (print "data-" $lone) }}
{{- fail (printf "old volumes would form a second cluster beside %s; once it is ready, delete the claims %s"
  $lone (join " " .)) }}
{{- end }}
{{- else if and (not $running) (not (include "quoin.existingClaims" .)) }}
{{- range untilStep (int .Values.replicas) 9 1 }}
{{- $surplus := printf "data-%s-%d" $name . }}
{{- if lookup "v1" "PersistentVolumeClaim" $namespace $surplus }}
{{- fail (printf "the members would start without the data in the claim %s; raise replicas, or %s"
  $surplus "delete the claim if a scale-down has removed its member") }}
{{- end }}
{{- end }}
{{- if and (include "quoin.waitsForSnapshot" .) (not .Values.archive.url)
  (lookup "v1" "ConfigMap" $namespace (print $name "-founded")) }}
{{- fail (print "this release has had data, and its volumes are gone; set backup.restore, or to "
  "start anew delete the ConfigMap " $name "-founded") }}
{{- end }}
{{- end }}
