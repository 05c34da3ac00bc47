{{- /* Refuses to start members on claims that would give two clusters, or none. Renders nothing. */}}
{{- $name := include "quoin.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $running := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $lone := dig "metadata" "annotations" "quoin/lone-pod" "" $running }}

{{- if include "quoin.lonePod" . }}
{{- else if $lone }}
{{- /* The Pod may have taken writes, unless its restore has failed or has not begun. */}}
{{- $pod := lookup "v1" "Pod" $namespace $lone }}
{{- $hasFailed := ($pod.status).initContainerStatuses | toJson | regexMatch `"exitCode":[1-9]` }}
{{- $isOld := and $pod (not (toJson $pod.spec | contains "--initial-cluster-state=existing")) }}
{{- $others := without (include "quoin.existingClaims" . | splitList " ") "" (print "data-" $lone) }}
{{- if and $others (not $isOld) (or ($running.status).readyReplicas (not $hasFailed)) }}
{{- fail (print "old volumes could form a second cluster beside " $lone ". Only once it is ready, "
  "delete the claims " (join " " $others) ". If it cannot start, name another Pod or file, or use "
  "helm rollback") }}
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
