{{- $provisioner := include "ha-sidecar.mayRun" (dict "root" . "name" "provisioner") }}
{{- $attacher := include "ha-sidecar.mayRun" (dict "root" . "name" "attacher") }}
{{- $resizer := include "ha-sidecar.mayRun" (dict "root" . "name" "resizer") }}
{{- $snapshotter := include "ha-sidecar.mayRun" (dict "root" . "name" "snapshotter") }}
{{- if and .Values.rbac.create (or $provisioner $attacher $resizer $snapshotter) }}
{{- if has "*" .Values.rbac.secretNamespaces }}
# The secrets that StorageClasses and PersistentVolumes name.
{{ include "ha-sidecar.clusterRoleHead" (dict "root" . "part" "secrets") }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get]
---
{{ include "ha-sidecar.clusterRoleBinding" (dict "root" . "part" "secrets") }}
{{- end }}
{{- range without (.Values.rbac.secretNamespaces | default list) "*" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ha-sidecar.roleName" (dict "root" $ "part" "secrets" "namespace" .) }}
  namespace: {{ . }}
  {{- include "ha-sidecar.metadata" (dict "root" $) | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get]
---
{{ include "ha-sidecar.roleBinding" (dict "root" $ "part" "secrets" "namespace" .) }}
{{- end }}
{{- end }}
