{{- /* It stays in every mode, and after an uninstall: once no policy refers to a ConfigMap, kube-apiserver stops watching
them for good, and every later policy with such a parameter reads stale data. */}}
{{- if and (include "ha-sidecar.cluster" .) .Values.rbac.create }}
{{- $name := printf "%s-%s-keep-off" .Release.Namespace (include "ha-sidecar.fullname" .) }}
# A driver's attacher ignores the hold. This keeps the driver's volumes off a node that may still have a fenced mount.
# Without the ConfigMap, or after an error, it denies nothing.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  {{- include "ha-sidecar.metadata" (dict "root" . "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
  paramRef:
    name: ha-sidecar-keep-off
    namespace: {{ quote .Release.Namespace }}
    parameterNotFoundAction: Allow
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  {{- include "ha-sidecar.metadata" (dict "root" . "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [storage.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [volumeattachments]
        scope: "*"
  matchConditions:
    # By a dry run of an update, ha-sidecar asks whether a name is denied.
    - name: creation-or-probe
      expression: request.operation == 'CREATE' || request.?dryRun.orValue(false)
  variables:
    - name: attachment
      expression: >-
        request.operation == 'CREATE' ? object.metadata.name :
        object.metadata.?annotations[?'ha-sidecar.io/keep-off-probe'].orValue('')
    - name: entry
      expression: >-
        '"node":"' + object.spec.nodeName + '","driver":"' + object.spec.attacher + '"'
  validations:
    - expression: >-
        !has(params.data) || !(variables.attachment in params.data ||
        request.operation == 'CREATE' && params.data.exists(name, params.data[name].contains(variables.entry)))
      message: >-
        this node may still have a fenced volume of this driver mounted, and could write through that mount. Reboot the
        node, or see kubectl ha-sidecar status [ha-sidecar-keep-off] [all volumes]
{{- end }}
