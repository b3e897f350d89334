{{/* "true" if this release runs hacontroller, which moves pods and holds nodes. */}}
{{- define "ha-sidecar.runsMover" -}}
{{- if and (ne (include "ha-sidecar.mode" .) "off") (include "ha-sidecar.mayRun" (dict "root" . "name" "failover")) -}}
{{- or (include "ha-sidecar.cluster" .) (include "ha-sidecar.mayRun" (dict "root" . "name" "attacher")) -}}
{{- end -}}
{{- end -}}

{{/* "true" if this release may write NetworkFence objects. */}}
{{- define "ha-sidecar.fencesByObjects" -}}
{{- if and (include "ha-sidecar.cluster" .) (include "ha-sidecar.runsMover" .) }}true{{ end -}}
{{- end -}}

{{/* Why the ServiceAccount may remove pods, or nothing if it may not. */}}
{{- define "ha-sidecar.mayRemovePods" -}}
{{- if not (include "ha-sidecar.runsMover" .) -}}
{{- else if eq (include "ha-sidecar.mode" .) "enforce" -}}
failover.mode is enforce
{{- else if kindIs "bool" .Values.rbac.finishMoves -}}
{{- if .Values.rbac.finishMoves }}rbac.finishMoves is true{{ end -}}
{{- else if not (or .Values.deployment.create .Values.deployment.injected) -}}
another chart may set --failover-mode=enforce
{{- else -}}
{{- include "ha-sidecar.enforcingPod" . | default (include "ha-sidecar.recordedMove" .) -}}
{{- end -}}
{{- end -}}

{{/* A pod that enforces can begin a move until the rollout has replaced it, whatever its Deployment says. */}}
{{- define "ha-sidecar.enforcingPod" -}}
{{- $account := include "ha-sidecar.serviceAccountName" . -}}
{{- $found := "" -}}
{{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items -}}
{{- if and (eq (toString $pod.spec.serviceAccountName) $account) (not (has ($pod.status).phase (list "Succeeded" "Failed"))) -}}
{{- range $pod.spec.containers -}}
{{- if has "--failover-mode=enforce" (.args | default list) }}{{ $found = $pod.metadata.name }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- with $found }}pod {{ . }} still enforces{{ end -}}
{{- end -}}

{{- define "ha-sidecar.recordedMove" -}}
{{- $driver := include "ha-sidecar.driverName" . | lower -}}
{{- $cluster := include "ha-sidecar.cluster" . -}}
{{- $found := "" -}}
{{- range (lookup "storage.k8s.io/v1" "VolumeAttachment" "" "").items -}}
{{- if and (hasKey (.metadata.annotations | default dict) "ha-sidecar.io/fenced") (or $cluster (eq (lower .spec.attacher) $driver)) -}}
{{- $found = .metadata.name -}}
{{- end -}}
{{- end -}}
{{- with $found }}VolumeAttachment {{ . }} has an unfinished move{{ end -}}
{{- end -}}

{{/* "true" if admission policies limit the ServiceAccount. An account that the chart did not create has
users whose writes the chart does not know, unless inject has found that the driver writes nothing. */}}
{{- define "ha-sidecar.admissionPolicy" -}}
{{- $byDefault := or .Values.serviceAccount.create (eq (toString .Values.serviceAccount.driverWrites) "false") -}}
{{- $wanted := ternary .Values.rbac.admissionPolicy $byDefault (kindIs "bool" .Values.rbac.admissionPolicy) -}}
{{- if and .Values.rbac.create $wanted }}true{{ end -}}
{{- end -}}

{{- define "ha-sidecar.policyName" -}}
{{- printf "%s-%s-%s" .root.Release.Namespace (include "ha-sidecar.fullname" .root) .part -}}
{{- end -}}

{{/* The binding of the policy .part, and the policy up to its matchConditions. .hook has the annotations of a Helm hook. */}}
{{- define "ha-sidecar.policyHead" -}}
{{- $name := include "ha-sidecar.policyName" . -}}
{{- $metadata := include (ternary "ha-sidecar.hookMetadata" "ha-sidecar.metadata" (hasKey . "hook")) (dict "root" .root "annotations" .hook) -}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  {{- nindent 2 $metadata }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  {{- nindent 2 $metadata }}
spec:
  failurePolicy: Fail
  matchConditions:
    - name: {{ .part }}
      expression: request.userInfo.username == 'system:serviceaccount:{{ .root.Release.Namespace }}:{{ .account }}'
{{- end -}}

{{- define "ha-sidecar.clusterRoleHead" -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "ha-sidecar.sharedName" .root }}-{{ .part }}
  {{- include "ha-sidecar.metadata" (dict "root" .root "annotations" .annotations) | nindent 2 }}
{{- end -}}

{{/* Binds the ClusterRole .part to the ServiceAccount. */}}
{{- define "ha-sidecar.clusterRoleBinding" -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "ha-sidecar.sharedName" .root }}-{{ .part }}
  {{- include "ha-sidecar.metadata" (dict "root" .root) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "ha-sidecar.sharedName" .root }}-{{ .part }}
subjects:
  {{- include "ha-sidecar.subject" .root | nindent 2 }}
{{- end -}}

{{- define "ha-sidecar.subject" -}}
- kind: ServiceAccount
  name: {{ include "ha-sidecar.serviceAccountName" . }}
  namespace: {{ .Release.Namespace }}
{{- end -}}

{{/* The name of the Role .part in .namespace. */}}
{{- define "ha-sidecar.roleName" -}}
{{- $name := ternary "ha-sidecar.fullname" "ha-sidecar.sharedName" (eq .namespace .root.Release.Namespace) -}}
{{- printf "%s-%s" (include $name .root) .part -}}
{{- end -}}

{{/* Binds the Role .part in .namespace to the ServiceAccount. */}}
{{- define "ha-sidecar.roleBinding" -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "ha-sidecar.roleName" . }}
  namespace: {{ .namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .root) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "ha-sidecar.roleName" . }}
subjects:
  {{- include "ha-sidecar.subject" .root | nindent 2 }}
{{- end -}}
