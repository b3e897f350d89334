{{- if and (include "ha-sidecar.admissionPolicy" .) (include "ha-sidecar.mayPublishCapacity" .) (include "ha-sidecar.mayRun" (dict "root" . "name" "provisioner")) }}
# Other drivers may publish their capacity in the same namespace.
{{ include "ha-sidecar.policyHead" (dict "root" . "part" "capacity" "account" (include "ha-sidecar.serviceAccountName" .)) }}
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [storage.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: [csistoragecapacities]
        scope: "*"
  validations:
    - expression: >-
        [object, oldObject].all(o, o == null ||
          o.metadata.?labels[?'csi.storage.k8s.io/drivername'].orValue('').lowerAscii() == '{{ include "ha-sidecar.driverName" . | lower }}')
      reason: Forbidden
      message: ha-sidecar may not write a CSIStorageCapacity of another driver. {{ include "ha-sidecar.policyRemedy" . }}
{{- end }}
