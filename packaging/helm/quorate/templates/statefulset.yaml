{{- $name := include "quorate.name" . }}
{{- $cluster := include "quorate.members" . | fromJson }}
{{- $nodes := dict "matchLabels" (include "quorate.nodeSelector" . | fromYaml) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  replicas: {{ eq $cluster.state "restoring" | ternary 0 $cluster.members }}
  serviceName: {{ $name }}-peers
  # A new cluster needs all of its members. Updates still restart one after the other.
  podManagementPolicy: Parallel
  selector: {{ toJson $nodes }}
  template:
    metadata:
      labels: {{- merge (dict) $nodes.matchLabels .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        # New settings restart the nodes. New members and certificates do not.
        checksum/settings: {{ include "quorate.settings" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $nodes }}
      affinity:
        nodeAffinity: {{ toJson .Values.nodeAffinity }}
        {{- if eq .Values.spread.machines "required" }}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $apart }}]
        {{- else if eq .Values.spread.machines "preferred" }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $apart }}}]
        {{- end }}
      {{- if ne .Values.spread.zones "none" }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ eq .Values.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector: {{ toJson $nodes }}
      {{- end }}
      containers:
        - name: quorate
          {{- include "quorate.container" . | nindent 10 }}
          args: {{ concat (list "serve" "--config=/etc/quorate/$(POD_NAME).toml") .Values.extraArgs | toJson }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Set as soon as the cluster runs, so that empty volumes never found another one.
            - name: QUORATE_CLUSTER_STATE
              valueFrom: {configMapKeyRef: {name: {{ $name }}-founded, key: state, optional: true}}
            {{- if and (ne .Values.spread.zones "none") (not (hasKey .Values.settings "region")) }}
            # Kubernetes copies this label from the machine. The replicas of a shard are spread over the regions.
            - name: QUORATE_REGION
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- end }}
            # For commands that `kubectl exec` runs.
            {{- include "quorate.clientEnv" (list . "localhost") | nindent 12 }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
            - {name: redis, containerPort: 6379}
          {{- range $probe, $path := dict "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
          {{ $probe }}: {{ merge (dict "httpGet" (dict "path" $path "port" "metrics")) (get $.Values $probe) | toJson }}
          {{- end }}
          resources: {{ .Values.resources | default dict | toJson }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: settings, mountPath: /etc/quorate, readOnly: true}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: settings
          projected:
            defaultMode: 288 # 0440
            sources:
              - configMap: {name: {{ $name }}}
              - secret:
                  name: {{ .Values.cluster.existingSecret | default (print $name "-peer") | quote }}
                  items: [{key: peer-secret, path: peer-secret}]
              {{- if .Values.auth.enabled }}
              - secret:
                  name: {{ include "quorate.rootSecret" . | quote }}
                  items: [{key: root-password, path: root-password}]
              {{- end }}
              {{- if .Values.tls.enabled }}
              - secret:
                  name: {{ include "quorate.tlsSecret" . | quote }}
                  items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}, {key: ca.crt, path: ca.crt}]
              {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec: {{- include "quorate.claim" .Values.persistence | nindent 8 }}
{{- if .Values.podDisruptionBudget.enabled }}
---
# Maintenance of machines stops one node at a time, and only while the others are ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector: {{ toJson $nodes }}
{{- end }}
