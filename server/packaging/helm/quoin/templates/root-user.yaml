{{- /*
Members enable authentication themselves from 0.12.0 on, so only an image that may be older needs
this Job. A follower gets its users from its source.
*/}}
{{- $release := .Values.image.tag | default .Chart.AppVersion | regexFind `^v?\d+\.\d+\.\d+` }}
{{- $mayBeOlder := or .Values.image.digest (not $release) (semverCompare "<0.12.0" $release) }}
{{- if and $mayBeOlder .Values.auth.enabled (not .Values.follow.endpoints) }}
{{- $arguments := list "--command-timeout=10m" "auth" "init" }}
{{- $pod := include "quoin.jobPod" (dict "top" . "name" "root" "arguments" $arguments "password" true "restartPolicy" "OnFailure") }}
{{- $hash := print .Release.Revision $pod | sha256sum | trunc 8 -}}
# Not a hook, which would fail every upgrade of a cluster that is down. A Job is immutable and runs
# once, so each revision has one under a new name.
apiVersion: batch/v1
kind: Job
metadata: {{- include "quoin.metadata" (list . (print "-root-" $hash)) | nindent 2 }}
spec:
  # Waits about a week for the cluster.
  backoffLimit: 1000
  template: {{- $pod | nindent 4 }}
{{- end }}
