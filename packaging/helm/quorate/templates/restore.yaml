{{- /*
The backup is restored into the volume of the first node only, and the others join it. So the volume with the backups
need not be reachable from all zones.
*/}}
{{- $name := include "quorate.name" . }}
{{- $cluster := include "quorate.members" . | fromJson }}
{{- $backup := print "/backups/" $cluster.backup }}
{{- $volumes := dict "backups" (.Values.restore.claim | default (include "quorate.backupClaim" .)) }}
{{- if eq $cluster.state "restoring" }}
{{- $restore := list "snapshot" "restore" $backup "--data-dir=/volume/data" (printf "--name=%s-0" $name) }}
{{- $restore = append $restore (printf "--cluster=%s-0=%s-0.%s:2380" $name $name (include "quorate.peers" .)) }}
{{- $restore = append $restore (print "--cluster-token=" (include "quorate.id" .)) }}
{{- $restore = append $restore (print "--bump-revision=" (int64 .Values.restore.bumpRevision)) }}
{{- $_ := set $volumes "volume" (printf "data-%s-0" $name) -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $volumes.volume }}
  labels: {{- include "quorate.nodeSelector" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
spec: {{- include "quorate.claim" .Values.persistence | nindent 2 }}
---
{{ include "quorate.job" (dict "context" . "name" "restore" "commands" (list $restore) "volumes" $volumes "retries" 0) }}
{{- end }}
