{{/*
Compares the values with the cluster that exists, and refuses changes that would harm it. The ConfigMap NAME-members
records the last result. Returns JSON:

  state     new, restoring (no node runs yet), or existing (a node without data must join)
  initial   number of members at the first start
  members   number of members that the cluster should have
  before    number of members before this upgrade
  backup    the backup from which the cluster was created
  hasVolumes  whether a claim of an earlier member exists
*/}}
{{- define "quorate.members" -}}
{{- $name := include "quorate.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $kubectl := print "kubectl -n " $namespace -}}
{{- $members := int .Values.replicaCount -}}
{{- $record := (lookup "v1" "ConfigMap" $namespace (print $name "-members")).data | default dict -}}

{{- /* The record stays after `helm uninstall`, as the volumes do. Without them, it means nothing. */ -}}
{{- $hasVolumes := false -}}
{{- range until (int $record.members) -}}
  {{- if lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $name .) }}{{ $hasVolumes = true }}{{ end -}}
{{- end -}}
{{- if and .Release.IsInstall (not $hasVolumes) }}{{ $record = dict }}{{ end -}}

{{- $before := int $record.members | default $members -}}
{{- $initial := int $record.initial | default (int .Values.cluster.initialMembers) | default $members -}}
{{- $state := $record.state | default "new" -}}
{{- $backup := $record.backup | default "" -}}
{{- $restored := eq $state "restoring" -}}
{{- $ready := dig "status" "readyReplicas" 0 (lookup "apps/v1" "StatefulSet" $namespace $name) -}}
{{- if or $ready $restored .Values.cluster.existing (and (not $record) (gt $members $initial)) -}}
  {{- $state = "existing" -}}
{{- end -}}

{{- if and .Values.restore.backup (not $record) -}}
  {{- if and .Values.auth.enabled (not .Values.auth.existingSecret) (not (lookup "v1" "Secret" $namespace (print $name "-root"))) -}}
    {{- fail "A backup contains its users. Set auth.existingSecret to a Secret with the password that root had then." -}}
  {{- end -}}
  {{- $state = "restoring" }}{{ $backup = .Values.restore.backup }}{{ $initial = 1 }}{{ $members = 1 }}{{ $before = 1 -}}
{{- else if and .Values.restore.backup (ne .Values.restore.backup $backup) -}}
  {{- fail (printf "A restore creates a new cluster, but %s has volumes. Nothing was changed. Install a release with another name, or uninstall this one and delete its claims data-%s-*." $name $name) -}}
{{- else if and $restored (not (dig "status" "succeeded" 0 (lookup "batch/v1" "Job" $namespace (print $name "-restore")))) -}}
  {{- fail (printf "The restore is not complete. Nothing was changed. See `%s logs job/%s-restore`. To try again, uninstall the release and delete the claim data-%s-0." $kubectl $name $name) -}}
{{- end -}}

{{- if and (ne $members $before) (eq $state "new") -}}
  {{- fail (printf "replicaCount cannot change before the cluster has started. Nothing was changed. Wait for its %d pods, or uninstall the release and delete its claims data-%s-*." $before $name) -}}
{{- end -}}
{{- range untilStep $before $members 1 -}}
  {{- if lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $name .) -}}
    {{- fail (printf "A new member needs an empty volume. Nothing was changed. First run `%s delete pvc data-%s-%d`." $kubectl $name .) -}}
  {{- end -}}
{{- end -}}
{{- $commands := "" -}}
{{- $areRemoved := .Values.cluster.membersRemoved -}}
{{- range untilStep $members $before 1 -}}
  {{- $commands = printf "%s\n  %s exec %s-0 -- quorate member remove %s-%d --yes" $commands $kubectl $name $name . -}}
  {{- range dig "status" "conditions" list (lookup "v1" "Pod" $namespace (printf "%s-%d" $name .)) -}}
    {{- if and (eq .type "Ready") (eq .status "True") }}{{ $areRemoved = false }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- if and $commands (not $areRemoved) -}}
  {{- fail (printf "Remove members before you lower replicaCount from %d to %d. Nothing was changed. Run:%s\nWhen their pods are no longer ready, repeat this command with --set cluster.membersRemoved=true." $before $members $commands) -}}
{{- end -}}

{{- dict "state" $state "initial" $initial "members" $members "before" $before "backup" $backup "hasVolumes" $hasVolumes | toJson -}}
{{- end -}}
