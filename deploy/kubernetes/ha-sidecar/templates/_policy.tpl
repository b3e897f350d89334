{{/*
The policy .part, which admits only the listed changes of an object.

  rules        the requests that it limits, each with apiGroups, operations and resources
  noun         the object, for messages
  owned        CEL: whether ha-sidecar may write variables.target at all. Default: true
  annotations  patterns of the keys that may change; likewise finalizers
  spec         names of the fields that may change; likewise status. "*" is all
  check        one more validation, with expression and message
  liftedBy     group, resource and subresource. The chart never grants update of it. An account that may update it
               has that right from the role of a driver, whose writes the chart does not know.
*/}}
{{- define "ha-sidecar.fieldPolicy" -}}
{{- $lifted := "false" }}
{{- $ofDriver := list }}
{{- if not (include "ha-sidecar.cluster" .root) }}
{{- $lifted = printf "authorizer.group('%s').resource('%s').subresource('%s').check('update').allowed()" (index .liftedBy 0) (index .liftedBy 1) (index .liftedBy 2) }}
{{- $ofDriver = list (printf `(.+\.)?%s/.+` (include "ha-sidecar.driverName" .root | lower | regexQuoteMeta)) }}
{{- end }}
{{- $remedy := include "ha-sidecar.policyRemedy" . -}}
{{ include "ha-sidecar.policyHead" (dict "root" .root "part" .part "account" (include "ha-sidecar.serviceAccountName" .root)) }}
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      {{- range .rules }}
      - apiGroups: {{ toJson .apiGroups }}
        apiVersions: ["*"]
        operations: {{ toJson .operations }}
        resources: {{ toJson .resources }}
        scope: "*"
      {{- end }}
  variables:
    - name: lifted
      expression: {{ quote $lifted }}
    # A creation or deletion changes no field.
    - name: target
      expression: "dyn(request.operation == 'CREATE' ? object : oldObject)"
    - name: result
      expression: "dyn(request.operation == 'DELETE' ? oldObject : object)"
    - name: isStatus
      expression: request.?subResource.orValue('') == 'status'
    - name: ownFields
      expression: >-
        variables.isStatus ? {{ toJson (.status | default list) }} : {{ toJson (.spec | default list) }}
    {{- range $when, $object := dict "Before" "variables.target" "After" "variables.result" }}
    - name: fields{{ $when }}
      expression: "dyn(variables.isStatus ? {{ $object }}.?status.orValue({}) : {{ $object }}.spec)"
    {{- range $field, $empty := dict "annotations" "{}" "labels" "{}" "finalizers" "[]" }}
    - name: {{ $field }}{{ $when }}
      expression: {{ $object }}.metadata.?{{ $field }}.orValue({{ $empty }})
    {{- end }}
    {{- end }}
  validations:
    {{- $checks := list }}
    {{- with .owned }}
    {{- $checks = append $checks (dict "expression" . "message" (printf "ha-sidecar may not write a %s of another driver" $.noun)) }}
    {{- end }}
    {{- $checks = append $checks (dict "message" (printf "ha-sidecar may not change the owners of a %s" .noun)
      "expression" "variables.target.metadata.?ownerReferences.orValue([]) == variables.result.metadata.?ownerReferences.orValue([])") }}
    {{- range $field := list "fields" "labels" "annotations" "finalizers" }}
    {{- $isOwn := printf "k.matches(r'^(%s)$')" (concat (get $ $field | default list) $ofDriver | join "|") }}
    {{- if eq $field "fields" }}{{ $isOwn = "k in variables.ownFields || '*' in variables.ownFields" }}{{ end }}
    {{- $checks = append $checks (dict "message" (printf "ha-sidecar may change only its own %s of a %s" $field $.noun)
      "expression" (include "ha-sidecar.onlyOwnDiffer" (dict "field" $field "isOwn" $isOwn))) }}
    {{- end }}
    {{- range append $checks .check | compact }}
    - expression: >-
        {{- .expression | nindent 8 }} ||
        variables.lifted
      reason: Forbidden
      message: {{ .message }}. {{ $remedy }}
    {{- end }}
{{- end -}}

{{/* CEL: .isOwn holds for each key k of .field that was added, removed or changed. */}}
{{- define "ha-sidecar.onlyOwnDiffer" -}}
{{- $before := printf "variables.%sBefore" .field -}}
{{- $after := printf "variables.%sAfter" .field -}}
{{ $before }} == {{ $after }} ||
({{ $before }}.filter(k, !(k in {{ $after }})) +
  {{ $after }}.filter(k, !(k in {{ $before }}){{ if ne .field "finalizers" }} || {{ $before }}[k] != {{ $after }}[k]{{ end }})
).all(k, {{ .isOwn }})
{{- end -}}

{{- define "ha-sidecar.policyRemedy" -}}
If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
{{- end -}}

{{/* The pattern of the finalizer that the attacher shares with external-attacher. */}}
{{- define "ha-sidecar.attacherFinalizer" -}}
external-attacher/(?i:{{ include "ha-sidecar.driverName" . | include "ha-sidecar.leaseName" }})
{{- end -}}
