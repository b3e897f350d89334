{{- if and (include "ha-sidecar.admissionPolicy" .) (include "ha-sidecar.fencesByObjects" .) }}
# RBAC cannot limit which NetworkFences are written, or what they block. This policy does.
{{ include "ha-sidecar.policyHead" (dict "root" . "part" "networkfences" "account" (include "ha-sidecar.serviceAccountName" .)) }}
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [csiaddons.openshift.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: [networkfences]
        scope: "*"
  validations:
    - expression: >-
        (request.operation == 'CREATE' ? object : oldObject).metadata.?labels[?'ha-sidecar.io/fenced-by'].orValue('') == 'cluster'
      reason: Forbidden
      message: ha-sidecar may write only its own NetworkFences
    - expression: >-
        request.operation != 'UPDATE' || object.spec.fenceState == 'Unfenced' && object.spec.cidrs == oldObject.spec.cidrs
      reason: Forbidden
      message: ha-sidecar may change a NetworkFence only to lift it
    {{- if not (include "ha-sidecar.mayRemovePods" .) }}
    - expression: request.operation != 'CREATE' || object.spec.fenceState == 'Unfenced'
      reason: Forbidden
      message: ha-sidecar may fence only with failover.mode=enforce
    {{- else if not (contains "/" (join "," .Values.failover.fenceAddresses)) }}
    - expression: >-
        request.operation != 'CREATE' || object.spec.fenceState == 'Unfenced' ||
        object.spec.cidrs.all(c, c.endsWith(c.contains(':') ? '/128' : '/32'))
      reason: Forbidden
      message: ha-sidecar may fence only single addresses, unless failover.fenceAddresses has a range
    {{- end }}
{{- end }}
