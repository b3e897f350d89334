{{- if and (include "ha-sidecar.admissionPolicy" .) (not .Values.provisioner.nodeDeployment.enabled) }}
# RBAC can limit update to a name, but not create. A Lease of another name could keep its real owner from leading.
{{ include "ha-sidecar.policyHead" (dict "root" . "part" "leases" "account" (include "ha-sidecar.serviceAccountName" .)) }}
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}
    resourceRules:
      - apiGroups: [coordination.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE]
        resources: [leases]
        scope: "*"
  validations:
    - expression: >-
        ['update', 'patch'].exists(verb, authorizer.group('coordination.k8s.io').resource('leases')
          .namespace(request.namespace).name(object.metadata.name).check(verb).allowed())
      reason: Forbidden
      message: ha-sidecar may create only the Leases that its roles let it renew. {{ include "ha-sidecar.policyRemedy" . }}
{{- end }}
