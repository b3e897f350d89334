{{- if and .Values.rbac.create (include "ha-sidecar.mayRun" (dict "root" . "name" "provisioner")) }}
# Provision and delete. Claims are patched to select a node, to reschedule, and to protect the source of
# a clone.
{{ include "ha-sidecar.clusterRoleHead" (dict "root" . "part" "provisioner") }}
rules:
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [create, delete, patch]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, patch, update]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get, list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [volumeattributesclasses, csidrivers]
    verbs: [get]
  - apiGroups: [snapshot.storage.k8s.io]
    resources: [volumesnapshots]
    verbs: [get, list, update]
  - apiGroups: [snapshot.storage.k8s.io]
    resources: [volumesnapshotcontents]
    verbs: [get]
  {{- if or .Values.deployment.injected (regexMatch `CrossNamespaceVolumeDataSource\s*=\s*[tT1]` (join " " .Values.sidecar.extraArgs)) }}
  - apiGroups: [gateway.networking.k8s.io]
    resources: [referencegrants]
    verbs: [list]
  {{- end }}
---
{{ include "ha-sidecar.clusterRoleBinding" (dict "root" . "part" "provisioner") }}
---
# The journal of volumes that are being created.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ha-sidecar.fullname" . }}-journal
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, create, update]
---
{{ include "ha-sidecar.roleBinding" (dict "root" . "part" "journal" "namespace" .Release.Namespace) }}
{{- if include "ha-sidecar.mayPublishCapacity" . }}
{{- $level := ternary 2 (include "ha-sidecar.capacityOwnerLevel" . | int) (eq (toString .Values.deployment.injected) "true") }}
---
# CSIStorageCapacity objects and their owners.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ha-sidecar.fullname" . }}-capacity
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups: [storage.k8s.io]
    resources: [csistoragecapacities]
    verbs: [get, list, watch, create, update, patch, delete]
  {{- if ge $level 0 }}
  - apiGroups: [""]
    resources: [pods]
    verbs: [get]
  {{- end }}
  {{- if ge $level 2 }}
  - apiGroups: [apps]
    resources: [replicasets, deployments, statefulsets, daemonsets]
    verbs: [get]
  {{- end }}
---
{{ include "ha-sidecar.roleBinding" (dict "root" . "part" "capacity" "namespace" .Release.Namespace) }}
{{- end }}
{{- end }}
