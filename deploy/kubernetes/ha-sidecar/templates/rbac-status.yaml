{{- if and .Values.rbac.create (not .Values.provisioner.nodeDeployment.enabled) }}
# For the users of "kubectl ha-sidecar status". The chart does not bind these two roles.
{{ include "ha-sidecar.clusterRoleHead" (dict "root" . "part" "status") }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list]
  # Which namespaces have an account with the rights of an ha-sidecar. The Leases of the others do not count.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles, clusterrolebindings]
    verbs: [list]
  # Whether the namespace exists, and which pods sts/, deploy/ and pvc/ stand for.
  - apiGroups: [""]
    resources: [namespaces, persistentvolumeclaims]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [apps]
    resources: [deployments, statefulsets]
    verbs: [get]
  # Which pods are down while no leader answers.
  - apiGroups: [""]
    resources: [namespaces, nodes, persistentvolumeclaims, persistentvolumes]
    verbs: [list]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [list]
  - apiGroups: [storage.k8s.io]
    resources: [csidrivers, csinodes, volumeattachments]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ha-sidecar.fullname" . }}-status
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [""]
    resources: [pods/portforward]
    verbs: [create, get]
  # What a fence test has left behind, and the last outages.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-fence-test, {{ include "ha-sidecar.historyName" . }}]
    verbs: [get]
  # Why the node monitor does not run.
  - apiGroups: [apps]
    resources: [daemonsets]
    verbs: [get]
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
{{- end }}
