{{/* "true" on OpenShift. */}}
{{- define "ha-sidecar.openshift" -}}
{{- $found := .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- if ternary .Values.openshift $found (kindIs "bool" .Values.openshift) }}true{{ end -}}
{{- end -}}

{{/* The SecurityContextConstraints for the pod with ha-sidecar. The default one refuses a fixed user. */}}
{{- define "ha-sidecar.podSCC" -}}
{{- if or .Values.provisioner.nodeDeployment.enabled (.Values.driver.securityContext).privileged -}}
privileged
{{- else if .Values.hostNetwork -}}
hostnetwork-v2
{{- else -}}
nonroot-v2
{{- end -}}
{{- end -}}

{{/* The rule to use the SecurityContextConstraints of this name. */}}
{{- define "ha-sidecar.sccRule" -}}
- apiGroups: [security.openshift.io]
  resources: [securitycontextconstraints]
  resourceNames: [{{ . }}]
  verbs: [use]
{{- end -}}

{{/* The Role .part and its binding, which let .account use .scc. */}}
{{- define "ha-sidecar.sccGrant" -}}
{{- $name := printf "%s-%s" (include "ha-sidecar.fullname" .root) .part -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .root.Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .root) | nindent 2 }}
rules:
  {{- include "ha-sidecar.sccRule" .scc | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .root.Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .root) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .account }}, namespace: {{ .root.Release.Namespace }}}
{{- end -}}
