{{- $job := printf "%s/%s" .Release.Namespace (include "quoin.name" .) }}

{{- if .Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- include "quoin.metadata" (list . "") | nindent 2 }}
    {{- with .Values.podMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector: {{- include "quoin.members" . | nindent 4 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ .Values.podMonitor.interval }}
      # The alerts count members `without (instance)`, so no other label may tell members apart.
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ quote $job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
        - {action: labeldrop, regex: pod}
{{- end }}

{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "quoin.metadata" (list . "") | nindent 2 }}
    {{- with .Values.prometheusRule.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  groups:
    {{- /* Limits each rule to this release, so that two releases raise no alert twice. */}}
    {{- $matcher := printf "job=%q" $job }}
    {{- range (.Files.Get "files/alerts.yml" | fromYaml).groups | required "files/alerts.yml must lead to docs/alerts.yml" }}
    - name: {{ .name }}
      rules:
        {{- range .rules }}
        {{- if not (has .alert $.Values.prometheusRule.disabled) }}
        {{- $expr := replace `job=~".*etcd.*"` $matcher .expr }}
        {{- $metric := `\b((?:quoin|etcd)_\w+)` }}
        {{- $expr = regexReplaceAll (print $metric `\{`) $expr (printf "${1}{%s," $matcher) }}
        {{- $expr = replace (print $matcher "," $matcher) $matcher $expr }}
        {{- $bare := print $metric `([^\w{]|$)` }}
        {{- $expr = regexReplaceAll $bare $expr (printf "${1}{%s}${2}" $matcher) }}
        {{- set . "expr" (trim $expr) | list | toYaml | nindent 8 }}
        {{- end }}
        {{- end }}
    {{- end }}
{{- end }}

{{- if .Values.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "quoin.metadata" (list . "-dashboard") | nindent 2 }}
    {{- with .Values.dashboard.labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  quoin.json: {{ .Files.Get "files/dashboard.json" | mustFromJson | toJson | quote }}
{{- end }}
