{{- if and .Values.rbac.create (ne (include "ha-sidecar.mode" .) "off") (include "ha-sidecar.mayRun" (dict "root" . "name" "failover")) }}
{{- $verbs := ternary "list, watch" "get, list, watch" (ne (include "ha-sidecar.cluster" .) "") }}
# Failover decisions: read-only.
{{ include "ha-sidecar.clusterRoleHead" (dict "root" . "part" "failover") }}
rules:
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [{{ $verbs }}]
  - apiGroups: [storage.k8s.io]
    resources: [csidrivers, storageclasses]
    verbs: [{{ $verbs }}]
  - apiGroups: [apps]
    resources: [statefulsets, replicasets]
    verbs: [list, watch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list, watch]
  # For status: which webhooks a move needs, and where their pods run.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingwebhookconfigurations, mutatingwebhookconfigurations]
    verbs: [list]
  - apiGroups: [""]
    resources: [services]
    verbs: [get]
---
{{ include "ha-sidecar.clusterRoleBinding" (dict "root" . "part" "failover") }}
{{- if include "ha-sidecar.runsMover" . }}
---
# Holding nodes and moving pods: all dangerous verbs are in this role and in tolerations. Observe mode only releases holds,
# unless it has to finish a move that enforce has begun.
{{ include "ha-sidecar.clusterRoleHead" (dict "root" . "part" "hacontroller") }}
rules:
  - apiGroups: [""]
    resources: [nodes, nodes/status]
    verbs: [patch]
  {{- if include "ha-sidecar.mayRemovePods" . }}
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [delete]
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments]
    verbs: [patch, delete]
  {{- end }}
---
{{ include "ha-sidecar.clusterRoleBinding" (dict "root" . "part" "hacontroller") }}
{{- end }}
{{- end }}
