{{- if and .Values.rbac.create (include "ha-sidecar.cluster" .) }}
# Which drivers exist, and which have an ha-sidecar beside them. The name is the same in every release,
# so that Helm refuses a second one: two leaders would switch a machine off and on against each other.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ha-sidecar-cluster
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups: [storage.k8s.io]
    resources: [csidrivers]
    verbs: [list, watch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list, watch]
  # Which namespaces have an account with the rights of an ha-sidecar. The Leases of the others do not count.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles, clusterrolebindings]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ha-sidecar-cluster
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ha-sidecar-cluster
subjects:
  {{- include "ha-sidecar.subject" . | nindent 2 }}
{{- if and (include "ha-sidecar.powerSecret" .) (ne (include "ha-sidecar.mode" .) "off") }}
---
# The ConfigMaps of the power fence: its stop, the results of power test, and the times of the last
# power-offs. Only a person may delete them.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ha-sidecar.fullname" . }}-power
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
rules:
  # resourceNames cannot restrict create.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-power-stopped]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-power-proofs, ha-sidecar-power-offs]
    verbs: [get, update]
---
{{ include "ha-sidecar.roleBinding" (dict "root" . "part" "power" "namespace" .Release.Namespace) }}
{{- end }}
{{- end }}
