{{- /* Whatever failover.fence says: inject or another chart may give the container a fence that this release does not know. */}}
{{- if and .Values.rbac.create (include "ha-sidecar.runsMover" .) }}
# The results of fence test, which only its user writes.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ha-sidecar.fullname" . }}-proofs
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-fence-proofs]
    verbs: [get]
---
{{ include "ha-sidecar.roleBinding" (dict "root" . "part" "proofs" "namespace" .Release.Namespace) }}
{{- end }}
