{{/* This file is for a driver's chart that offers haSidecar.enabled: see docs/sidecar/maintainers.md.

Helm renders a subchart before its parent, so our templates cannot know the parent's account. They therefore render
nothing at first. The parent passes its settings to ha-sidecar.sidecar, and ha-sidecar.objects renders them again. */}}

{{/* "true" for a subchart whose values name no driver. */}}
{{- define "ha-sidecar.waitsForParent" -}}
{{- $hasOwnSettings := or (include "ha-sidecar.isForADriver" .) (include "ha-sidecar.cluster" .) -}}
{{- if and (contains "/charts/" .Template.BasePath) (not $hasOwnSettings) }}true{{ end -}}
{{- end -}}

{{/* Switches all objects off for the templates that Helm renders next, and keeps the values as .userValues. */}}
{{- define "ha-sidecar.renderNothing" -}}
{{- $values := toJson .Values | fromJson -}}
{{- $_ := set . "userValues" (deepCopy $values) -}}
{{- $off := dict "deployment" (dict "create" false) "rbac" (dict "create" false) "serviceAccount" (dict "create" false "name" "none")
  "driver" (dict "name" "none" "createCSIDriver" false) "nodeMonitor" (dict "enabled" false) -}}
{{- $values = mergeOverwrite $values $off -}}
{{- $_ = unset $values "monitoring" -}}
{{- $_ = set . "Values" $values -}}
{{- end -}}

{{/* The ha-sidecar container, as an item of a pod's containers. It takes a dict:

  root             the parent's $
  driver           the driver's name
  account          the pod's ServiceAccount
  socket           the driver's socket, as VOLUME/FILE
  args             the flags that "kubectl ha-sidecar inject -o include" prints; empty strings are left out
  extraArgs        optional: the users' own flags for each upstream sidecar, as (dict "provisioner" LIST "attacher" LIST)
  securityContext  optional: that of the upstream sidecars
  kubeletDir       optional: the kubelet's directory, for the node monitor
  imagePullSecrets optional: those of the pod, for the node monitor
  patchesPods      optional: true if the driver's roles allow patch of pods, but not update
*/}}
{{- define "ha-sidecar.sidecar" -}}
{{- include "ha-sidecar.validateParent" . -}}
{{- $chart := dict "of" .root -}}
{{- include "ha-sidecar.find" $chart -}}
{{- $self := $chart.self -}}
{{- if not (hasKey $self "userValues") -}}
{{- fail "ha-sidecar.sidecar takes the driver from its arguments: remove driver.name, driver.image, deployment.create and cluster.enabled from the subchart's values" -}}
{{- end -}}

{{- $values := deepCopy $self.userValues -}}
{{- $_ := set $values.deployment "create" false -}}
{{- $_ = set $values.deployment "injected" true -}}
{{- $_ = set $values.serviceAccount "create" false -}}
{{- $_ = set $values.serviceAccount "name" (trim .account) -}}
{{- if .patchesPods }}{{ $_ = set $values.serviceAccount "driverPatchesPods" true }}{{ end -}}
{{- $_ = set $values.driver "name" (trim .driver) -}}
{{- $socket := splitn "/" 2 .socket -}}
{{- $_ = set $values.driver "socketVolume" $socket._0 -}}
{{- $_ = set $values.driver "socketName" $socket._1 -}}
{{- if and .kubeletDir (eq $values.nodeMonitor.kubeletDir "/var/lib/kubelet") -}}
{{- $_ = set $values.nodeMonitor "kubeletDir" .kubeletDir -}}
{{- end -}}
{{- $secrets := list -}}
{{- range .imagePullSecrets -}}
{{- $secrets = append $secrets (ternary (dict "name" .) . (kindIs "string" .)) -}}
{{- end -}}
{{- $_ = set $values.deployment "imagePullSecrets" $secrets -}}
{{- $_ = set $values "fullnameOverride" ($values.fullnameOverride | default (include "ha-sidecar.nameInParent" .root)) -}}
{{- $_ = required (printf "%s.image is required: ha-sidecar's image in your registry" $self.Chart.Name) (or $values.image $values.sidecar.image.repository | default "") -}}
{{- $tables := $self.Files.Get "files/upstream-flags.yaml" | fromYaml -}}
{{- $args := include "ha-sidecar.withExtraArgs" (dict "args" .args "extraArgs" .extraArgs "tables" $tables) | fromJsonArray -}}
{{- include "ha-sidecar.takeParentArgs" (dict "values" $values "args" $args "tables" $tables) -}}

{{- $context := pick $self "Chart" "Release" "Capabilities" "Files" "Template" -}}
{{- $_ = set $context "Values" $values -}}
{{- $_ = set $context "fromParent" (omit . "root") -}}
{{- include "ha-sidecar.validate" $context -}}
{{- $_ = set $self "contextOfParent" $context -}}
- {{ include "ha-sidecar.containerOf" $context | indent 2 | trim }}
{{- end -}}

{{/* The prefix of our objects' names. It has the parent's name, because one release may have the charts of several drivers. */}}
{{- define "ha-sidecar.nameInParent" -}}
{{- $chart := .Chart.Name | lower | replace "_" "-" -}}
{{- $name := ternary .Release.Name (printf "%s-%s" .Release.Name $chart) (eq $chart .Release.Name) -}}
{{- if gt (len $name) 41 }}{{ $name = printf "%s-%s" (trunc 34 $name) (sha256sum $name | trunc 6) }}{{ end -}}
{{- $name }}-ha-sidecar
{{- end -}}

{{- define "ha-sidecar.validateParent" -}}
{{- if not (hasKey . "root") -}}
{{- fail `ha-sidecar.sidecar takes (dict "root" $ "driver" ... "account" ... "socket" ... "args" ...): kubectl ha-sidecar inject -o include prints it` -}}
{{- end -}}
{{- $known := list "root" "driver" "account" "socket" "args" "extraArgs" "securityContext" "kubeletDir" "imagePullSecrets" "patchesPods" -}}
{{- range keys . | sortAlpha -}}
{{- if not (has . $known) }}{{ fail (printf "ha-sidecar.sidecar has no argument %q: choose from %s" . (join ", " $known)) }}{{ end -}}
{{- end -}}
{{- range list "driver" "account" "socket" -}}
{{- if not (and (kindIs "string" (get $ .)) (get $ .)) }}{{ fail (printf "ha-sidecar.sidecar needs a text as its argument %q" .) }}{{ end -}}
{{- end -}}
{{- if not (regexMatch "^[a-z0-9-]+/[^/]" .socket) -}}
{{- fail (printf "ha-sidecar.sidecar has the socket %q: write the name of the pod's volume and the file in it, as in socket-dir/csi.sock" .socket) -}}
{{- end -}}
{{- if not (kindIs "slice" .args) -}}
{{- fail `ha-sidecar.sidecar needs a list as its argument "args", as in (list "--controllers=provisioner,attacher,health,failover")` -}}
{{- end -}}
{{- end -}}

{{/* Puts the parent's .args into .values. The flags that roles and probes depend on become values. The others come
before sidecar.extraArgs, unless the user has the same flag there, or one that it would override.
Of a repeated flag the last one counts, but gates add up. */}}
{{- define "ha-sidecar.takeParentArgs" -}}
{{- $values := .values -}}
{{- $ofUser := $values.sidecar.extraArgs | default list -}}
{{- $replaced := list -}}
{{- range include "ha-sidecar.joinedArgs" $ofUser | fromJsonArray -}}
{{- $flag := include "ha-sidecar.nameOfFlag" . -}}
{{- $replaced = concat $replaced (list $flag) (get $.tables.replacedByUserFlag $flag | default list) -}}
{{- end -}}
{{- $controllers := list -}}
{{- $others := dict -}}
{{- if kindIs "invalid" $values.provisioner.capacityOwnerLevel -}}
{{- $_ := set $values.provisioner "capacityOwnerLevel" 1 -}}
{{- end -}}
{{- range $arg := .args -}}
{{- $flag := include "ha-sidecar.nameOfFlag" $arg -}}
{{- $value := include "ha-sidecar.valueOfFlag" $arg -}}
{{- $isOn := has (lower $value) (list "1" "t" "true") -}}
{{- if regexMatch "%!|<nil>" $arg -}}
{{- fail (printf "ha-sidecar.sidecar has the flag %s, whose value is missing or has another type: write it with print, and leave out a flag without a value" $arg) -}}
{{- else if eq $flag "require-proof" -}}
{{- fail "ha-sidecar.sidecar has the flag --require-proof, which would override the user's failover.requireProof: remove it" -}}
{{- else if eq $flag "controllers" -}}
{{- $controllers = concat $controllers (splitList "," $value) -}}
{{- else if eq $flag "enable-capacity" -}}
{{- $_ := set $values.provisioner "capacity" $isOn -}}
{{- else if eq $flag "capacity-ownerref-level" -}}
{{- $_ := set $values.provisioner "capacityOwnerLevel" (int $value) -}}
{{- else if eq $flag "node-deployment" -}}
{{- $_ := set $values.provisioner.nodeDeployment "enabled" $isOn -}}
{{- else if eq $flag "http-endpoint" -}}
{{- if eq (int $values.sidecar.httpPort) 8080 }}{{ $_ := set $values.sidecar "httpPort" (regexFind "[0-9]+$" $value | int) }}{{ end -}}
{{- else if or (hasSuffix "feature-gates" $flag) (not (has $flag $replaced)) -}}
{{- if and (hasSuffix "feature-gates" $flag) (hasKey $others $flag) }}{{ $arg = printf "%s,%s" (get $others $flag) $value }}{{ end -}}
{{- $_ := set $others $flag $arg -}}
{{- end -}}
{{- end -}}
{{- with $controllers }}{{ $_ := set $values.sidecar "controllers" (uniq .) }}{{ end -}}
{{- $sorted := list -}}
{{- range $_, $arg := $others }}{{ $sorted = append $sorted $arg }}{{ end -}}
{{- $_ := set $values.sidecar "extraArgs" (concat $sorted $ofUser) -}}
{{- end -}}

{{/* The roles, policies, node monitor and monitoring objects for the container of ha-sidecar.sidecar, as further YAML
documents. It takes the parent's $, and belongs at the end of the file that has that container. */}}
{{- define "ha-sidecar.objects" -}}
{{- $chart := dict "of" . -}}
{{- include "ha-sidecar.find" $chart -}}
{{- $context := $chart.self.contextOfParent -}}
{{- if and (not $context) ($chart.self.userValues).enabled -}}
{{- fail "ha-sidecar.objects must come after ha-sidecar.sidecar, at the end of the same file and inside the same conditions as its workload" -}}
{{- end -}}
{{- if $context -}}
{{- range $name := include "ha-sidecar.templatesForParent" . | fromYamlArray -}}
{{- with include (printf "%s/%s.yaml" $context.Template.BasePath $name) $context | trim }}
---
{{ trimPrefix "---" . | trim }}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "ha-sidecar.templatesForParent" -}}
[cleanup, csidriver, monitoring-dashboard, monitoring-podmonitor, monitoring-rules, nodemonitor,
  policy-attachments, policy-capacity, policy-claims, policy-configmaps, policy-leases, policy-nodes, policy-pods,
  policy-snapshots, policy-tolerations, policy-volumes,
  rbac-attacher, rbac-core, rbac-failover, rbac-health, rbac-holds, rbac-networkfence, rbac-nodemonitor, rbac-openshift,
  rbac-proofs, rbac-provisioner, rbac-resizer, rbac-secrets, rbac-snapshotter, rbac-status, rbac-tolerations]
{{- end -}}
