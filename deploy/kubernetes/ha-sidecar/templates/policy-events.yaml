{{- /* Beside a driver, the other containers record events under names that the chart does not know. */}}
{{- if and (include "ha-sidecar.admissionPolicy" .) (include "ha-sidecar.cluster" .) }}
# A kubelet's events about a mount can get a pod moved.
{{ include "ha-sidecar.policyHead" (dict "root" . "part" "events" "account" (include "ha-sidecar.serviceAccountName" .)) }}
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [events]
        scope: "*"
  validations:
    - expression: >-
        [object, oldObject].all(o, o == null || o.?source.?component.orValue('').startsWith('ha-sidecar')) &&
        !(object.?reason.orValue('') in ['FailedMount', 'FailedMapVolume'])
      reason: Forbidden
      message: ha-sidecar may write only its own events. {{ include "ha-sidecar.policyRemedy" . }}
{{- end }}
