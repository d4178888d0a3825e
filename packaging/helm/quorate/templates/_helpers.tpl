{{/* Short enough for the names of the CronJob and the Jobs. */}}
{{- define "quorate.name" -}}
{{- $derived := contains "quorate" .Release.Name | ternary .Release.Name (print .Release.Name "-quorate") -}}
{{- $name := .Values.fullnameOverride | default $derived | trunc 40 | trimSuffix "-" -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]*$" $name) -}}
  {{- fail (printf "%s cannot be the name of a Service, which starts with a letter and has no dots. Set fullnameOverride, or choose another release name." $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The DNS domain of the pods. */}}
{{- define "quorate.peers" -}}
{{ include "quorate.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The DNS name of the Service for clients. */}}
{{- define "quorate.host" -}}
{{ include "quorate.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The cluster token, and the label `job` in Prometheus. */}}
{{- define "quorate.id" -}}
{{ .Release.Namespace }}/{{ include "quorate.name" . }}
{{- end -}}

{{- define "quorate.releaseSelector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "quorate.nodeSelector" -}}
{{ include "quorate.releaseSelector" . }}
app.kubernetes.io/component: node
{{- end -}}

{{- define "quorate.labels" -}}
{{ include "quorate.releaseSelector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end -}}

{{- define "quorate.rootSecret" -}}
{{ .Values.auth.existingSecret | default (print (include "quorate.name" .) "-root") }}
{{- end -}}

{{- define "quorate.tlsSecret" -}}
{{- $suffix := empty .Values.tls.certManager.issuerRef | ternary "-tls" "-certificate" -}}
{{ .Values.tls.existingSecret | default (print (include "quorate.name" .) $suffix) }}
{{- end -}}

{{- define "quorate.backupClaim" -}}
{{ .Values.backup.existingClaim | default (print (include "quorate.name" .) "-backups") }}
{{- end -}}

{{/* The spec of a PersistentVolumeClaim, from values with `size` and `storageClass`. */}}
{{- define "quorate.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ .size | quote }}}}
{{- with .storageClass }}
storageClassName: {{ . | quote }}
{{- end }}
{{- end -}}

{{/* What all pods have in common. */}}
{{- define "quorate.pod" -}}
automountServiceAccountToken: false
# Otherwise, Kubernetes sets variables such as QUORATE_PORT, and variables with this prefix are settings.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range $key := list "imagePullSecrets" "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* What all containers have in common. */}}
{{- define "quorate.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{ toJson .Values.securityContext }}
{{- end -}}

{{/* Variables with which commands connect to the cluster. Takes the context and a host. */}}
{{- define "quorate.clientEnv" -}}
{{- $host := index . 1 -}}
{{- with index . 0 -}}
- {name: QUORATE_ENDPOINTS, value: "{{ .Values.tls.enabled | ternary "https" "http" }}://{{ $host }}:2379"}
{{- if .Values.tls.enabled }}
- {name: QUORATE_CACERT, value: /etc/quorate/ca.crt}
{{- end }}
{{- if .Values.auth.enabled }}
- {name: QUORATE_USER, value: root}
- name: QUORATE_PASSWORD
  valueFrom: {secretKeyRef: {name: {{ include "quorate.rootSecret" . | quote }}, key: root-password}}
{{- end }}
{{- end -}}
{{- end -}}

{{/*
A pod that runs commands one after the other, because the image has no shell. Takes a dict with `context`, `commands`
(lists of arguments), and `volumes` (names of claims by the name of their directory in /).
*/}}
{{- define "quorate.commandPod" -}}
{{- $context := .context -}}
{{- $volumes := .volumes | default dict -}}
{{- $last := sub (len .commands) 1 -}}
restartPolicy: Never
{{ include "quorate.pod" $context }}
{{- range $index, $arguments := .commands }}
{{- if eq $index $last }}
containers:
{{- else if eq $index 0 }}
initContainers:
{{- end }}
  - name: step-{{ add1 $index }}
    {{- include "quorate.container" $context | nindent 4 }}
    args: {{ toJson $arguments }}
    resources: {{ toJson $context.Values.jobResources }}
    env:
      - name: JOB_NAME
        valueFrom: {fieldRef: {fieldPath: "metadata.labels['batch.kubernetes.io/job-name']"}}
      {{- include "quorate.clientEnv" (list $context (include "quorate.host" $context)) | nindent 6 }}
    volumeMounts:
      - {name: tmp, mountPath: /tmp}
      {{- if $context.Values.tls.enabled }}
      - {name: authority, mountPath: /etc/quorate, readOnly: true}
      {{- end }}
      {{- range $name, $_ := $volumes }}
      - {name: {{ $name }}, mountPath: /{{ $name }}}
      {{- end }}
{{- end }}
volumes:
  - {name: tmp, emptyDir: {}}
  {{- if $context.Values.tls.enabled }}
  - name: authority
    secret: {secretName: {{ include "quorate.tlsSecret" $context | quote }}, items: [{key: ca.crt, path: ca.crt}]}
  {{- end }}
  {{- range $name, $claim := $volumes }}
  - {name: {{ $name }}, persistentVolumeClaim: {claimName: {{ $claim | quote }}}}
  {{- end }}
{{- end -}}

{{/* The spec of a Job with such a pod. Ten retries take more than half an hour, so it can wait for the cluster. */}}
{{- define "quorate.jobSpec" -}}
backoffLimit: {{ hasKey . "retries" | ternary .retries 10 }}
template:
  metadata:
    labels:
      {{- include "quorate.releaseSelector" .context | nindent 6 }}
      app.kubernetes.io/component: job
  spec:
    {{- include "quorate.commandPod" . | nindent 4 }}
{{- end -}}

{{/* Such a Job. Also takes `name`. */}}
{{- define "quorate.job" -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "quorate.name" .context }}-{{ .name }}
  labels: {{- include "quorate.labels" .context | nindent 4 }}
spec:
  {{- include "quorate.jobSpec" . | nindent 2 }}
{{- end -}}

{{/* The settings that all nodes have in common, in TOML. JSON's strings, numbers and arrays are valid there. */}}
{{- define "quorate.settings" -}}
{{- $own := dict "data-dir" "/var/lib/quorate/data" "cluster-token" (include "quorate.id" .) -}}
{{- range $name, $port := dict "client" 2379 "peer" 2380 "metrics" 2381 "redis" 6379 -}}
  {{- $_ := set $own (print "listen-" $name) (printf "%s:%d" $.Values.listenAddress $port) -}}
{{- end -}}
{{- $_ := set $own "peer-secret-file" "/etc/quorate/peer-secret" -}}
{{- if .Values.tls.enabled -}}
  {{- $_ := merge $own (dict "cert-file" "/etc/quorate/tls.crt" "key-file" "/etc/quorate/tls.key") -}}
{{- end -}}
{{- if not .Values.tls.verifyPeers -}}
  {{- $_ := set $own "peer-auto-tls" true -}}
{{- else if .Values.tls.enabled -}}
  {{- $_ := merge $own (dict "peer-cert-file" "/etc/quorate/tls.crt" "peer-key-file" "/etc/quorate/tls.key") -}}
  {{- $_ := set $own "peer-trusted-ca-file" "/etc/quorate/ca.crt" -}}
{{- else -}}
  {{- fail "tls.verifyPeers needs tls.enabled" -}}
{{- end -}}
{{- if .Values.auth.enabled -}}
  {{- $_ := set $own "initial-root-password-file" "/etc/quorate/root-password" -}}
{{- else -}}
  {{- $_ := set $own "trust-client-network" true -}}
{{- end -}}
{{- range $key := concat (keys $own) (list "name" "cluster" "cluster-state" "join" "members-file" "keyspace") -}}
  {{- if hasKey $.Values.settings $key }}{{ fail (printf "settings.%s: the chart sets this; remove it" $key) }}{{ end -}}
{{- end -}}
{{- $known := .Files.Get "files/settings.txt" | splitList "\n" -}}
{{- range $key := keys .Values.settings -}}
  {{- if not (has $key $known) }}{{ fail (printf "settings.%s: there is no such setting; `quorate serve --help` lists them" $key) }}{{ end -}}
{{- end -}}
{{- range .Values.keyspaces -}}
  {{- if and (has .level (list "causal" "eventual")) (ne (get . "data") "redis") -}}
    {{- fail (printf "keyspace %s: level %s needs `data: redis`" .name .level) -}}
  {{- end -}}
{{- end -}}
{{- $memory := ((.Values.resources).limits).memory | default ((.Values.resources).requests).memory -}}
{{- if and $memory (not (hasKey .Values.settings "memory-limit")) -}}
  {{- $unit := get (dict "M" 1e6 "G" 1e9 "Mi" 1048576 "Gi" 1073741824) (regexFind "[A-Za-z]+" $memory) -}}
  {{- $_ := set $own "memory-limit" (printf "%dMi" (div (mulf (regexFind "[0-9.]+" $memory) $unit 0.75 | int64) 1048576)) -}}
{{- end -}}
{{- range $key, $value := merge $own .Values.settings }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- range .Values.keyspaces }}
[[keyspace]]
{{- range $key, $value := . }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}
