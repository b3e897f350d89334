{{- $mover := include "ha-sidecar.runsMover" . }}
{{- $provisioner := include "ha-sidecar.mayRun" (dict "root" . "name" "provisioner") }}
{{- if and (include "ha-sidecar.admissionPolicy" .) (or $provisioner $mover) }}
{{- $driver := include "ha-sidecar.driverName" . | lower }}
{{- $names := printf `ha-sidecar-journal-%s[-.].+|ha-sidecar-(fences|holds)-%s` (include "ha-sidecar.leaseName" $driver) (regexQuoteMeta $driver) }}
{{- if include "ha-sidecar.cluster" . }}{{ $names = "ha-sidecar-(fences|holds)-cluster|ha-sidecar-keep-off|ha-sidecar-power-(stopped|proofs|offs)" }}{{ end }}
{{- if $mover }}{{ $names = print $names "|" (include "ha-sidecar.historyName" .) }}{{ end }}
# RBAC can limit neither create to a name nor update to a prefix. This policy does.
{{ include "ha-sidecar.policyHead" (dict "root" . "part" "configmaps" "account" (include "ha-sidecar.serviceAccountName" .)) }}
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [configmaps]
        scope: "*"
  validations:
    - expression: object.metadata.name.matches(r'^({{ $names }})$')
      reason: Forbidden
      message: ha-sidecar may write only its own ConfigMaps. If the driver needs this one, set rbac.admissionPolicy=false
    {{- if and (include "ha-sidecar.cluster" .) (not (include "ha-sidecar.mayRemovePods" .)) }}
    # An entry of this ConfigMap denies attaches. Observe mode only removes those whose hold has ended.
    - expression: >-
        object.metadata.name != 'ha-sidecar-keep-off' ||
        (request.operation == 'UPDATE' && !object.?immutable.orValue(false) &&
        object.?data.orValue({}).all(k, oldObject.?data[?k] == optional.of(object.data[k])))
      reason: Forbidden
      message: in observe mode, ha-sidecar may only remove entries of ha-sidecar-keep-off. If a move is unfinished, set rbac.finishMoves=true
    {{- end }}
{{- end }}
