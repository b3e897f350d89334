{{- if and (include "ha-sidecar.admissionPolicy" .) (include "ha-sidecar.runsMover" .) }}
{{- $cluster := include "ha-sidecar.cluster" . }}
{{- $driver := include "ha-sidecar.driverName" . | lower }}
{{- $annotations := list (print "fenced.ha-sidecar.io/" $driver) (print "networkfence.ha-sidecar.io/" $driver) }}
{{- if $cluster }}
{{- $annotations = concat $annotations (list "ha-sidecar.io/power-fence" "ha-sidecar.io/power-device-reads-off" "ha-sidecar.io/power-read-on") }}
{{- end }}
{{- /* Taints are matched as key=value:effect. */}}
{{- $hold := printf "(?i:%s)=.*:NoSchedule" (first $annotations | regexQuoteMeta) }}
{{- $outOfService := `node\.kubernetes\.io/out-of-service=ha-sidecar` }}
{{- $removable := list $hold (print $outOfService (ternary ":.*" "[.:].*" (not $cluster))) }}
{{- $removable = append $removable `node\.kubernetes\.io/out-of-service=confirmed-off\..+:NoExecute` }}
{{- $addable := list $hold }}
{{- /* With this taint, Kubernetes deletes a node's pods and detaches its volumes. Only the power fence sets it. */}}
{{- if and $cluster (include "ha-sidecar.powerSecret" .) (include "ha-sidecar.mayRemovePods" .) }}
{{- $addable = append $addable (print $outOfService `\..+:No(Execute|Schedule)`) }}
{{- end }}
{{- $remedy := include "ha-sidecar.policyRemedy" . }}
# RBAC cannot limit a patch to some fields of a Node. This policy does.
{{ include "ha-sidecar.policyHead" (dict "root" . "part" "nodes" "account" (include "ha-sidecar.serviceAccountName" .)) }}
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [nodes, nodes/status]
        scope: "*"
  variables:
    - name: isStatus
      expression: request.?subResource.orValue('') == 'status'
    # The API server ignores the other half, and may drop fields from it.
    - name: before
      expression: "variables.isStatus ? dyn(oldObject.status) : dyn(oldObject.spec)"
    - name: after
      expression: "variables.isStatus ? dyn(object.status) : dyn(object.spec)"
    - name: annotationsBefore
      expression: oldObject.metadata.?annotations.orValue({})
    - name: annotationsAfter
      expression: object.metadata.?annotations.orValue({})
    - name: ownAnnotations
      expression: >-
        {{ toJson $annotations }}
    - name: taintsBefore
      expression: oldObject.spec.?taints.orValue([]).map(t, t.key + '=' + t.?value.orValue('') + ':' + t.effect)
    - name: taintsAfter
      expression: object.spec.?taints.orValue([]).map(t, t.key + '=' + t.?value.orValue('') + ':' + t.effect)
    - name: inUseBefore
      expression: oldObject.status.?volumesInUse.orValue([])
    - name: inUseAfter
      expression: object.status.?volumesInUse.orValue([])
  # The reason is Forbidden, because the default, Invalid, is also the answer to a patch that has lost a race.
  validations:
    - expression: >-
        object.metadata.?labels.orValue({}) == oldObject.metadata.?labels.orValue({}) &&
        object.metadata.?finalizers.orValue([]) == oldObject.metadata.?finalizers.orValue([]) &&
        object.metadata.?ownerReferences.orValue([]) == oldObject.metadata.?ownerReferences.orValue([]) &&
        variables.after.all(k, k in ['taints', 'volumesInUse'] || k in variables.before && variables.before[k] == variables.after[k]) &&
        variables.before.all(k, k in ['taints', 'volumesInUse'] || k in variables.after)
      reason: Forbidden
      message: ha-sidecar may change only the annotations, taints and volumesInUse of a Node. {{ $remedy }}
    - expression: >-
        variables.annotationsAfter.all(k, k.lowerAscii() in variables.ownAnnotations ||
          k in variables.annotationsBefore && variables.annotationsBefore[k] == variables.annotationsAfter[k]) &&
        variables.annotationsBefore.all(k, k in variables.annotationsAfter ||
          k.lowerAscii() in variables.ownAnnotations || k == 'ha-sidecar.io/unfence')
      reason: Forbidden
      message: ha-sidecar may change only its own annotations of a Node. {{ $remedy }}
    - expression: >-
        variables.taintsAfter.all(t, t in variables.taintsBefore || t.matches(r'^({{ join "|" $addable }})$')) &&
        variables.taintsBefore.all(t, t in variables.taintsAfter || t.matches(r'^({{ join "|" $removable }})$'))
      reason: Forbidden
      message: ha-sidecar may change only its own taints of a Node. {{ $remedy }}
    # A comparison of longer lists could exceed the cost limit of an expression.
    - expression: >-
        !variables.isStatus || size(variables.inUseAfter) <= size(variables.inUseBefore) &&
        (size(variables.inUseBefore) > 500 || variables.inUseAfter.all(v, v in variables.inUseBefore))
      reason: Forbidden
      message: ha-sidecar may only remove entries from the volumesInUse of a Node. {{ $remedy }}
{{- end }}
