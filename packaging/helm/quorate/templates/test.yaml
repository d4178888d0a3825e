{{- $key := "quorate/helm-test" }}
{{- $commands := list (list "kv" "put" $key "ok") (list "kv" "get" $key) (list "kv" "delete" $key) (list "member" "list") -}}
# `helm test`: writes, reads and deletes a key through the Service.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "quorate.name" . }}-test
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  {{- include "quorate.commandPod" (dict "context" . "commands" $commands) | nindent 2 }}
