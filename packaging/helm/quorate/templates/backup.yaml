{{- $cluster := include "quorate.members" . | fromJson }}
{{- if and .Values.backup.enabled (ne $cluster.state "restoring") }}
{{- $claim := include "quorate.backupClaim" . }}
{{- $save := list "snapshot" "save" "--all" "/backups/$(JOB_NAME)" (print "--keep-last=" (int .Values.backup.keep)) "--yes" }}
{{- $job := dict "context" . "commands" (list $save) "volumes" (dict "backups" $claim) -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "quorate.name" . }}-backup
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A job that hangs must not prevent all later backups.
      activeDeadlineSeconds: 21600
      {{- include "quorate.jobSpec" $job | nindent 6 }}
{{- if not .Values.backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
spec: {{- include "quorate.claim" .Values.backup | nindent 2 }}
{{- if ne (dig "status" "phase" "" (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim)) "Bound" }}
---
# The first backup runs at once. Most storage classes create a volume only for a pod, and `helm --wait` waits for it.
# A Job cannot change, so its name depends on its content.
{{ include "quorate.job" (set $job "name" (print "backup-first-" (include "quorate.jobSpec" $job | sha256sum | trunc 6))) }}
{{- end }}
{{- end }}
{{- end }}
