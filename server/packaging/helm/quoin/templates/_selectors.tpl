{{/* How objects find the members among the other Pods of the namespace. */}}

{{/*
The StatefulSet's selector, which is immutable. Other charts' Pods may have this label too, but a
StatefulSet also checks a Pod's name and owner.
*/}}
{{- define "quoin.nameLabel" -}}
app.kubernetes.io/name: {{ include "quoin.name" . }}
{{- end }}

{{- define "quoin.memberLabels" -}}
{{ include "quoin.nameLabel" . }}
quoin/member-of: {{ include "quoin.name" . }}
{{- end }}

{{/* A LabelSelector for exactly the members, of any release of the chart and up to 9 replicas. */}}
{{- define "quoin.members" -}}
{{- if .Values.portable -}}
matchLabels: {{- include "quoin.nameLabel" . | nindent 2 }}
{{- else -}}
matchExpressions:
  - key: statefulset.kubernetes.io/pod-name
    operator: In
    values:
      {{- range until 9 }}
      - {{ include "quoin.name" $ }}-{{ . }}
      {{- end }}
{{- end }}
{{- end }}

{{/* A Service cannot select by a list of names. */}}
{{- define "quoin.serviceSelector" -}}
{{- $byMember := eq (include "quoin.selectBy" .) "member" -}}
{{ include ($byMember | ternary "quoin.memberLabels" "quoin.nameLabel") . }}
{{- end }}

{{/*
Resolves service.selectBy. Pods of a chart before 0.12.0 lack quoin/member-of, and would lose their
names in DNS if the Services asked for it. Where Helm cannot see the Pods, the Services ask only
under a name that other software may use, and selector-guard.yaml protects older Pods.
*/}}
{{- define "quoin.selectBy" -}}
{{- $value := .Values.service.selectBy | default "auto" }}
{{- if include "quoin.hasUnlabelledPods" . }}name
{{- else if ne $value "auto" }}{{ $value }}
{{- else if .Values.portable }}name
{{- else if lookup "v1" "ConfigMap" .Release.Namespace "kube-root-ca.crt" }}member
{{- else if contains "quoin" (include "quoin.name" .) }}name
{{- else }}member
{{- end }}
{{- end }}

{{- define "quoin.hasUnlabelledPods" -}}
{{- $name := include "quoin.name" . }}
{{- $pods := list ((lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec).template }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- if regexMatch (printf `^%s-\d$` $name) .metadata.name }}{{ $pods = append $pods . }}{{ end }}
{{- end }}
{{- range compact $pods }}
{{- if not (dig "metadata" "labels" "quoin/member-of" "" .) }}true{{ end }}
{{- end }}
{{- end }}

{{/* A Service of other Pods whose selector is the members' name label alone, if there is one. */}}
{{- define "quoin.foreignService" -}}
{{- $name := include "quoin.name" . }}
{{- $isShared := false }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- if and (dig "metadata" "labels" "app.kubernetes.io/name" "" . | eq $name)
  (not (regexMatch (printf `^%s-\d$` $name) .metadata.name)) }}
{{- $isShared = true }}
{{- end }}
{{- end }}
{{- $found := "" }}
{{- range (lookup "v1" "Service" .Release.Namespace "").items }}
{{- if and $isShared (deepEqual .spec.selector (include "quoin.nameLabel" $ | fromYaml))
  (not (has .metadata.name (list $name (print $name "-members")))) }}
{{- $found = .metadata.name }}
{{- end }}
{{- end }}
{{- $found }}
{{- end }}
