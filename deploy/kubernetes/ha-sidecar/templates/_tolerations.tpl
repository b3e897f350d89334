{{/* ha-sidecar keeps Kubernetes from evicting a pod whose machine still runs, by removing tolerationSeconds from its
tolerations. It stops a pod whose eviction would start a second writer, by setting activeDeadlineSeconds. The right to patch pods could also change any image, so the chart never grants it without a policy. */}}

{{/* "true" unless the user has turned the roles or the policies off. */}}
{{- define "ha-sidecar.mayLimitPodPatches" -}}
{{- if and .Values.rbac.create (ne (toString .Values.rbac.admissionPolicy) "false") }}true{{ end -}}
{{- end -}}

{{/* "true" if the ServiceAccount gets the right to patch pods, and the policy that limits it. */}}
{{- define "ha-sidecar.patchesTolerations" -}}
{{- if and (include "ha-sidecar.mayLimitPodPatches" .) (include "ha-sidecar.runsMover" .) (not (include "ha-sidecar.driverPatchesPods" .)) -}}
true
{{- end -}}
{{- end -}}

{{/* Why the policy would deny the driver's own writes, or nothing. The policy exempts an account that may update pods,
but cannot see from which role a right to patch comes. */}}
{{- define "ha-sidecar.driverPatchesPods" -}}
{{- if include "ha-sidecar.cluster" . -}}
{{- else if .Values.serviceAccount.driverPatchesPods -}}
serviceAccount.driverPatchesPods is true
{{- else -}}
{{- /* The answer is kept, because several templates need it, and a cluster can have thousands of bindings. */ -}}
{{- if not (hasKey . "roleThatPatchesPods") -}}
{{- $_ := set . "roleThatPatchesPods" (include "ha-sidecar.roleThatPatchesPods" .) -}}
{{- end -}}
{{- with .roleThatPatchesPods }}{{ . }} lets the driver patch pods{{ end -}}
{{- end -}}
{{- end -}}

{{/* A role of the ServiceAccount that allows patch but not update of pods, and is not ha-sidecar's. helm template finds none. */}}
{{- define "ha-sidecar.roleThatPatchesPods" -}}
{{- $api := "rbac.authorization.k8s.io/v1" -}}
{{- $account := printf "ServiceAccount %s/%s" .Release.Namespace (include "ha-sidecar.serviceAccountName" .) -}}
{{- $found := "" -}}
{{- range $kind := list "ClusterRoleBinding" "RoleBinding" -}}
{{- range $binding := (lookup $api $kind "" "").items -}}
{{- $namespace := $binding.metadata.namespace | default "" -}}
{{- range $binding.subjects -}}
{{- if eq (printf "%s %s/%s" .kind (.namespace | default $namespace) .name) $account -}}
{{- $ref := $binding.roleRef -}}
{{- $role := lookup $api $ref.kind (ternary $namespace "" (eq $ref.kind "Role")) $ref.name -}}
{{- $isOurs := hasKey (($role.metadata).annotations | default dict) "ha-sidecar.io/limited-by" -}}
{{- if and (not $isOurs) (include "ha-sidecar.onlyPatchesPods" $role) }}{{ $found = printf "%s %s" $ref.kind $ref.name }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $found -}}
{{- end -}}

{{/* "true" if this role allows the patch of some pod, but not the update of all. */}}
{{- define "ha-sidecar.onlyPatchesPods" -}}
{{- $patches := false -}}
{{- $updates := false -}}
{{- range .rules -}}
{{- if and (or (has "" .apiGroups) (has "*" .apiGroups)) (or (has "pods" .resources) (has "*" .resources)) -}}
{{- if or (has "patch" .verbs) (has "*" .verbs) }}{{ $patches = true }}{{ end -}}
{{- if and (or (has "update" .verbs) (has "*" .verbs)) (not .resourceNames) }}{{ $updates = true }}{{ end -}}
{{- end -}}
{{- end -}}
{{- if and $patches (not $updates) }}true{{ end -}}
{{- end -}}

{{/*
The policy .part, under which .account can only remove tolerationSeconds, restore them, and stop a replica.

  mayRemove  whether it may remove them, and stop a pod. Otherwise it may only restore them
  shared     whether the driver uses the account too
  hook       the annotations of a Helm hook, if the policy belongs to one
*/}}
{{- define "ha-sidecar.tolerationPolicy" -}}
{{- $driver := include "ha-sidecar.driverName" .root | lower }}
{{- $remedy := include "ha-sidecar.policyRemedy" . }}
{{- $lifted := ternary " || variables.lifted" "" .shared -}}
{{ include "ha-sidecar.policyHead" . }}
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [pods]
        scope: "*"
  variables:
    {{- range $when, $object := dict "Before" "oldObject" "After" "object" }}
    - name: metadata{{ $when }}
      expression: dyn({{ $object }}.metadata)
    - name: spec{{ $when }}
      expression: dyn({{ $object }}.spec)
    - name: annotations{{ $when }}
      expression: {{ $object }}.metadata.?annotations.orValue({})
    - name: tolerations{{ $when }}
      expression: >-
        {{ $object }}.spec.?tolerations.orValue([]).map(t,
          [t.?key.orValue(''), t.?operator.orValue(''), t.?value.orValue(''), t.?effect.orValue('')])
    - name: seconds{{ $when }}
      expression: >-
        {{ $object }}.spec.?tolerations.orValue([]).map(t, has(t.tolerationSeconds) ? string(t.tolerationSeconds) : '')
    {{- end }}
    # Kubernetes 1.31 cannot compare two lists by index. So one list becomes a pattern in which each number is optional.
    - name: onlyRemoves
      expression: variables.secondsAfter.join(',').matches('^(' + variables.secondsBefore.join(')?,(') + ')?$')
    - name: onlyRestores
      expression: variables.secondsBefore.join(',').matches('^(' + variables.secondsAfter.join(')?,(') + ')?$')
    - name: changed
      expression: >-
        variables.annotationsBefore.filter(k, !(k in variables.annotationsAfter)) +
        variables.annotationsAfter.filter(k, variables.annotationsBefore[?k] != variables.annotationsAfter[?k])
    - name: own
      expression: "'tolerations.ha-sidecar.io/{{ $driver }}'"
    # The annotation that the request is about: the one that it changes, or else one that the pod has.
    - name: key
      expression: >-
        string((variables.changed + variables.annotationsBefore.filter(k, k == variables.own) +
          variables.annotationsBefore.filter(k, k.startsWith('tolerations.ha-sidecar.io/')) + [variables.own])[0])
    {{- if .shared }}
    # The chart never grants update. A driver that has it can change this pod anyway.
    - name: lifted
      expression: authorizer.requestResource.check('update').allowed()
    # The sidecar of another driver may share the account. Its own role says what it may do with its annotation.
    - name: other
      expression: authorizer.group('ha-sidecar.io').resource('tolerations').name(variables.key)
    {{- end }}
    - name: mayRestore
      expression: variables.key == variables.own{{ if .shared }} || variables.other.check('restore').allowed(){{ end }}
    - name: mayRemove
      expression: "variables.key == variables.own ? {{ .mayRemove }} : {{ ternary "variables.other.check('remove').allowed()" "false" .shared }}"
  validations:
    {{- range $field, $own := dict "spec" "['tolerations', 'activeDeadlineSeconds']" "metadata" "['annotations', 'generation', 'managedFields', 'resourceVersion']" }}
    - expression: >-
        {{- include "ha-sidecar.onlyOwnDiffer" (dict "field" $field "isOwn" (print "k in " $own)) | nindent 8 }}{{ $lifted }}
      reason: Forbidden
      message: ha-sidecar may not change this part of a Pod's {{ $field }}. {{ $remedy }}
    {{- end }}
    - expression: >-
        object.spec.?activeDeadlineSeconds == oldObject.spec.?activeDeadlineSeconds ||
        variables.mayRemove && object.spec.?activeDeadlineSeconds.orValue(0) == 1 &&
        object.metadata.?ownerReferences.orValue([]).exists(o, o.kind in ['ReplicaSet', 'ReplicationController']){{ $lifted }}
      reason: Forbidden
      message: ha-sidecar may only set activeDeadlineSeconds to 1, on a ReplicaSet's Pod, and if failover.mode is enforce. {{ $remedy }}
    - expression: size(variables.changed) <= 1 && variables.mayRestore{{ $lifted }}
      reason: Forbidden
      message: ha-sidecar may change only its own annotation of a Pod. {{ $remedy }}
    - expression: >-
        variables.tolerationsBefore == variables.tolerationsAfter && (variables.secondsBefore == variables.secondsAfter ||
          variables.onlyRemoves && variables.key in variables.annotationsAfter ||
          variables.onlyRestores && variables.key in variables.annotationsBefore){{ $lifted }}
      reason: Forbidden
      message: ha-sidecar may only remove the tolerationSeconds of a Pod with its annotation, and restore them. {{ $remedy }}
    - expression: >-
        variables.mayRemove ||
        variables.onlyRestores && variables.changed.all(k, !(k in variables.annotationsAfter)){{ $lifted }}
      reason: Forbidden
      message: unless failover.mode is enforce, ha-sidecar may only restore the tolerationSeconds of a Pod. {{ $remedy }}
{{- end -}}
