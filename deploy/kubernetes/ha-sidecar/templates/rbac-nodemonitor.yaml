{{- if and (include "ha-sidecar.nodeMonitorEnabled" .) .Values.rbac.create }}
{{- $account := include "ha-sidecar.nodeMonitorAccount" . }}
{{- $key := printf "nodereport.ha-sidecar.io/%s" (include "ha-sidecar.driverName" .) }}
# The node monitor reads whether its node is held and still has a volume, and reports on its
# own CSINode.
{{ include "ha-sidecar.clusterRoleHead" (dict "root" . "part" "node-monitor") }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments]
    verbs: [get]
  - apiGroups: [storage.k8s.io]
    resources: [csinodes]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "ha-sidecar.sharedName" . }}-node-monitor
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "ha-sidecar.sharedName" . }}-node-monitor
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ .Release.Namespace }}}
---
# RBAC cannot limit a monitor to its own node. This policy does, and allows no other change to a
# CSINode.
{{ include "ha-sidecar.policyHead" (dict "root" . "part" "node-monitor" "account" $account) }}
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [storage.k8s.io]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [csinodes]
        scope: "*"
  variables:
    - name: node
      expression: request.userInfo.extra[?'authentication.kubernetes.io/node-name'][?0].orValue('')
    - name: before
      expression: oldObject.metadata.?annotations.orValue({})
    - name: after
      expression: object.metadata.?annotations.orValue({})
  validations:
    - expression: variables.node == object.metadata.name
      messageExpression: "'a node monitor may only report about its own node, which is ' + (variables.node == '' ? 'not named by its token' : variables.node)"
    - expression: >-
        object.spec == oldObject.spec &&
        object.metadata.?labels.orValue({}) == oldObject.metadata.?labels.orValue({}) &&
        object.metadata.?finalizers.orValue([]) == oldObject.metadata.?finalizers.orValue([]) &&
        object.metadata.?ownerReferences.orValue([]) == oldObject.metadata.?ownerReferences.orValue([]) &&
        variables.after.all(k, k == '{{ $key }}' || k in variables.before && variables.before[k] == variables.after[k]) &&
        variables.before.all(k, k == '{{ $key }}' || k in variables.after)
      message: a node monitor may only change the annotation {{ $key }}
{{- end }}
