{{/* This file translates the flags that the users of a driver's chart give to its upstream sidecars.

The names come from files/upstream-flags.yaml, which is generated from the tables of kubectl ha-sidecar inject. Only the
feature gates and the resizer's timeouts have rules here. A test compares the result with that of inject, flag by flag. */}}

{{- define "ha-sidecar.nameOfFlag" -}}
{{- regexFind "^[^=]*" . | trimAll "-" | replace "_" "-" -}}
{{- end -}}

{{- define "ha-sidecar.valueOfFlag" -}}
{{- ternary (regexReplaceAll "^[^=]*=" . "") "true" (contains "=" .) -}}
{{- end -}}

{{/* The parent's .args followed by the translation of .extraArgs, as a list in JSON. .tables is files/upstream-flags.yaml. */}}
{{- define "ha-sidecar.withExtraArgs" -}}
{{- $ofParent := compact .args -}}
{{- $ofUser := list -}}
{{- range $controller, $args := .extraArgs | default dict -}}
{{- if not (hasKey $.tables.names $controller) -}}
{{- fail (printf "ha-sidecar.sidecar has extraArgs for %q: choose from %s" $controller (keys $.tables.names | sortAlpha | join ", ")) -}}
{{- end -}}
{{- range include "ha-sidecar.joinedArgs" ($args | default list | compact) | fromJsonArray -}}
{{- $input := dict "arg" . "controller" $controller "ofParent" $ofParent "tables" $.tables -}}
{{- $translation := include "ha-sidecar.translateFlag" $input | fromJson -}}
{{- $ofParent = concat $translation.defaults $ofParent -}}
{{- $ofUser = concat $ofUser $translation.args -}}
{{- end -}}
{{- end -}}

{{- $all := concat $ofParent $ofUser -}}
{{- if regexMatch "(^| )--(resize|modify)-timeout=" (join " " $ofUser) -}}
{{- include "ha-sidecar.splitResizerTimeout" (dict "args" $all "default" .tables.resizerTimeout) -}}
{{- else -}}
{{- toJson $all -}}
{{- end -}}
{{- end -}}

{{/* The translation of the flag .arg of the sidecar .controller, as JSON. Its args win over the parent's flags, and its
defaults do not. A flag of the whole process is left out, because one sidecar's rate limit must not slow all. */}}
{{- define "ha-sidecar.translateFlag" -}}
{{- $flag := include "ha-sidecar.nameOfFlag" .arg -}}
{{- $value := include "ha-sidecar.valueOfFlag" .arg -}}
{{- $name := dig .controller $flag "" .tables.names -}}
{{- if not (regexMatch `^--?[a-zA-Z][^=\s]*(=|$)` .arg) -}}
{{- fail (printf "the %s has the argument %q: write one --flag=value in each entry" .controller .arg) -}}
{{- else if $name -}}
{{- dict "defaults" list "args" (list (print "--" $name (regexFind "=.*" .arg))) | toJson -}}
{{- else if eq $flag "feature-gates" -}}
{{- include "ha-sidecar.translateGates" (set . "gates" $value) -}}
{{- else if eq $flag "enable-volume-group-snapshots" -}}
{{- include "ha-sidecar.translateGates" (set . "gates" (print "CSIVolumeGroupSnapshot=" $value)) -}}
{{- else if and (has $flag .tables.refused) $value -}}
{{- fail (printf "the %s has --%s, but ha-sidecar uses the pod's own ServiceAccount and socket: remove the flag" .controller $flag) -}}
{{- else if has $flag (concat .tables.leftOut .tables.refused) -}}
{{- dict "defaults" list "args" list | toJson -}}
{{- else -}}
{{- fail (printf "the %s has the flag --%s, which ha-sidecar's %[1]s does not know: remove it, or move a flag of ha-sidecar itself to haSidecar.sidecar.extraArgs" .controller $flag) -}}
{{- end -}}
{{- end -}}

{{/* The same for the text .gates. Only VolumeAttributesClass has an effect in two sidecars, and each keeps its own value. */}}
{{- define "ha-sidecar.translateGates" -}}
{{- $defaults := list -}}
{{- $args := list -}}
{{- range $gate := replace " " "" .gates | splitList "," | compact -}}
{{- if not (hasPrefix "VolumeAttributesClass=" $gate) -}}
{{- $args = append $args (print "--feature-gates=" $gate) -}}
{{- else if eq $.controller "resizer" -}}
{{- $args = append $args (print "--resizer-feature-gates=" $gate) -}}
{{- else if eq $.controller "provisioner" -}}
{{- $args = append $args (print "--feature-gates=" $gate) -}}
{{- /* Without a value of its own, the resizer would follow the provisioner. */ -}}
{{- $before := regexFindAll `VolumeAttributesClass=\w+` (join " " $.ofParent) -1 | last | default "VolumeAttributesClass=true" -}}
{{- $defaults = list (print "--resizer-feature-gates=" $before) -}}
{{- end -}}
{{- end -}}
{{- dict "defaults" $defaults "args" $args | toJson -}}
{{- end -}}

{{/* The list .args without --resizer-timeout, as JSON, because that flag would override --resize-timeout and
--modify-timeout. Its value becomes the default of both, as in csi-resizer, and ha-sidecar takes the longer one. */}}
{{- define "ha-sidecar.splitResizerTimeout" -}}
{{- $values := dict -}}
{{- $others := list -}}
{{- range $arg := .args -}}
{{- $flag := include "ha-sidecar.nameOfFlag" $arg -}}
{{- $_ := set $values $flag (include "ha-sidecar.valueOfFlag" $arg) -}}
{{- if ne $flag "resizer-timeout" }}{{ $others = append $others $arg }}{{ end -}}
{{- end -}}
{{- $timeout := coalesce (get $values "resizer-timeout") $values.timeout .default -}}
{{- concat (list (print "--resize-timeout=" $timeout) (print "--modify-timeout=" $timeout)) $others | toJson -}}
{{- end -}}
