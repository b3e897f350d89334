{{- if .Values.rbac.create }}
{{- $name := include "ha-sidecar.fullname" . }}
{{- $driver := include "ha-sidecar.driverName" . }}
{{- $perNode := .Values.provisioner.nodeDeployment.enabled }}
{{- if not $perNode }}
# The leases: ours, and those of the sidecars that are replaced.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-leases
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
rules:
  # resourceNames cannot restrict create.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames:
      - {{ include "ha-sidecar.leaseName" (printf "ha-sidecar-%s" $driver) }}
      {{- if include "ha-sidecar.mayRun" (dict "root" . "name" "provisioner") }}
      - {{ include "ha-sidecar.leaseName" $driver }}
      {{- end }}
      {{- if include "ha-sidecar.mayRun" (dict "root" . "name" "attacher") }}
      - {{ include "ha-sidecar.leaseName" (printf "external-attacher-leader-%s" $driver) }}
      {{- end }}
      {{- if and (include "ha-sidecar.mayRun" (dict "root" . "name" "health")) (not (include "ha-sidecar.cluster" .)) }}
      - {{ include "ha-sidecar.leaseName" (printf "external-health-monitor-leader-%s" $driver) }}
      {{- end }}
      {{- if include "ha-sidecar.mayRun" (dict "root" . "name" "resizer") }}
      - {{ include "ha-sidecar.leaseName" (printf "external-resizer-%s" $driver) }}
      {{- end }}
      {{- if include "ha-sidecar.mayRun" (dict "root" . "name" "snapshotter") }}
      - {{ include "ha-sidecar.leaseName" (printf "external-snapshotter-leader-%s" $driver) }}
      {{- end }}
    verbs: [get, update]
---
{{ include "ha-sidecar.roleBinding" (dict "root" . "part" "leases" "namespace" .Release.Namespace) }}
---
{{- end }}
# Every controller records events and reads volumes. Cluster-wide controllers also read nodes.
{{ include "ha-sidecar.clusterRoleHead" (dict "root" . "part" "core") }}
rules:
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [""]
    resources: [persistentvolumes{{ if not $perNode }}, nodes{{ end }}]
    verbs: [get, list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments{{ if not $perNode }}, csinodes{{ end }}]
    verbs: [get, list, watch]
---
{{ include "ha-sidecar.clusterRoleBinding" (dict "root" . "part" "core") }}
{{- end }}
