{{- if and (eq (include "quoin.selectBy" .) "member") (not .Values.portable)
  (not (lookup "v1" "ConfigMap" .Release.Namespace "kube-root-ca.crt")) -}}
# Argo CD renders without seeing the Pods. This hook stops a sync whose Services would drop the Pods
# of an older chart, which it recognises by that chart's ConfigMap.
apiVersion: batch/v1
kind: Job
metadata: {{- include "quoin.metadata" (list . "-selector") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240
  template:
    metadata: {{- include "quoin.jobMetadata" (list . "selector") | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "quoin.podSpec" . | nindent 6 }}
      containers:
        - name: selector
          {{- include "quoin.shellContainer" . | nindent 10 }}
          envFrom:
            - configMapRef: {name: {{ include "quoin.name" . }}-members, optional: true}
          command:
            - sh
            - -c
            - |
              if [ -n "$ETCD_INITIAL_CLUSTER" ] && [ -z "$PODS_ARE_LABELLED" ]; then
                echo "The Services would lose the running Pods, which lack a label."
                echo "Sync with service.selectBy=name, and remove that after the rollout."
                exit 1
              fi
{{- end }}
