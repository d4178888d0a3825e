{{- $name := include "quorate.name" . }}
{{- $cluster := include "quorate.members" . | fromJson }}
{{- if eq $cluster.state "new" }}
# Waits until the new cluster serves a read.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-founding
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  {{- $read := list "kv" "get" "--prefix" "--limit=1" "--keys-only" "--timeout=60s" "quorate/founded" }}
  {{- include "quorate.jobSpec" (dict "context" . "commands" (list $read)) | nindent 2 }}
---
# From now on, a node with an empty volume rejoins.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founded
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations: {helm.sh/hook: "post-install,post-upgrade", helm.sh/hook-weight: "2"}
data: {state: existing}
{{- if and (not $cluster.hasVolumes) .Release.IsInstall (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-founded")) }}
---
# The record of an earlier cluster, whose claims were deleted.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founded
  annotations: {helm.sh/hook: pre-install}
{{- end }}
{{- end }}
