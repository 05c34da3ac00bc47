{{/* Names, labels and addresses. */}}

{{/* 45 characters leave room for the suffixes: a CronJob's name may have 52. */}}
{{- define "quoin.name" -}}
{{- $name := contains "quoin" .Release.Name | ternary .Release.Name (print .Release.Name "-quoin") -}}
{{- .Values.fullnameOverride | default $name | replace "." "-" | trunc 45 | trimSuffix "-" -}}
{{- end }}

{{/* (list $ SUFFIX): an object's name, namespace and labels. More labels can follow. */}}
{{- define "quoin.metadata" -}}
{{- $ := first . -}}
name: {{ include "quoin.name" $ }}{{ last . }}
{{- if not $.Values.portable }}
namespace: {{ quote $.Release.Namespace }}
{{- end }}
labels:
  {{- include "quoin.nameLabel" $ | nindent 2 }}
  {{- if not $.Values.portable }}
  app.kubernetes.io/instance: {{ quote $.Release.Name }}
  app.kubernetes.io/managed-by: {{ $.Release.Service }}
  app.kubernetes.io/version: {{ quote $.Chart.AppVersion }}
  helm.sh/chart: {{ $.Chart.Name }}-{{ $.Chart.Version | replace "+" "_" }}
  {{- end }}
{{- end }}

{{/* The namespace within a member's command, where the kubelet expands variables. */}}
{{- define "quoin.namespace" -}}
{{ .Values.portable | ternary "$(NAMESPACE)" .Release.Namespace }}
{{- end }}

{{/* A member's host name is its Pod's name in this domain. */}}
{{- define "quoin.domain" -}}
{{ include "quoin.name" . }}-members.{{ include "quoin.namespace" . }}.svc
{{- end }}

{{- define "quoin.scheme" -}}
{{ eq .Values.tls.source "none" | ternary "http" "https" }}
{{- end }}

{{- define "quoin.initialCluster" -}}
{{- range $ordinal := until (int .Values.replicas) -}}
{{- $pod := printf "%s-%d" (include "quoin.name" $) $ordinal -}}
{{ if $ordinal }},{{ end }}{{ $pod }}={{ include "quoin.scheme" $ }}://{{ $pod }}.{{ include "quoin.domain" $ }}:2380
{{- end -}}
{{- end }}

{{- define "quoin.passwordSecret" -}}
{{ .Values.auth.existingSecret | default (print (include "quoin.name" .) "-root") }}
{{- end }}

{{- define "quoin.backupClaim" -}}
{{ .Values.backup.existingClaim | default (print (include "quoin.name" .) "-backup") }}
{{- end }}
