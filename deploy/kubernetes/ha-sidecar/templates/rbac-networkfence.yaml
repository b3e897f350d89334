{{- $byObjects := include "ha-sidecar.fencesByObjects" . }}
{{- if and .Values.rbac.create (include "ha-sidecar.runsMover" .) (or $byObjects (eq .Values.failover.fence "network")) }}
# The addresses at which the storage sees the nodes, as kubernetes-csi-addons publishes them.
{{ include "ha-sidecar.clusterRoleHead" (dict "root" . "part" "addresses") }}
rules:
  - apiGroups: [csiaddons.openshift.io]
    resources: [csiaddonsnodes, networkfenceclasses]
    verbs: [list]
  {{- if $byObjects }}
  # A StorageClass can declare the fence at any time, and observe mode still lifts it.
  - apiGroups: [csiaddons.openshift.io]
    resources: [networkfences]
    verbs: [list, create, patch, delete]
  {{- end }}
---
{{ include "ha-sidecar.clusterRoleBinding" (dict "root" . "part" "addresses") }}
---
# The ConfigMap in which network fences outlive their Nodes.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ha-sidecar.fullname" . }}-fences
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
rules:
  # resourceNames cannot restrict create.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-fences-{{ include "ha-sidecar.driverName" . | lower }}]
    verbs: [get, update]
---
{{ include "ha-sidecar.roleBinding" (dict "root" . "part" "fences" "namespace" .Release.Namespace) }}
{{- end }}
