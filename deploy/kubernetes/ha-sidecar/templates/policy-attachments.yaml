{{- $attacher := include "ha-sidecar.mayRun" (dict "root" . "name" "attacher") }}
{{- $moves := include "ha-sidecar.mayRemovePods" . }}
{{- if and (include "ha-sidecar.admissionPolicy" .) (or $attacher $moves) }}
{{- $policy := dict "root" . "part" "attachments" "noun" "VolumeAttachment" "liftedBy" (list "storage.k8s.io" "volumeattachments" "") }}
{{- $operations := list "UPDATE" }}
{{- $annotations := list }}
{{- if $moves }}
{{- $operations = append $operations "DELETE" }}
{{- $annotations = append $annotations `ha-sidecar\.io/fenced` }}
{{- end }}
{{- if include "ha-sidecar.cluster" . }}
{{- $annotations = append $annotations `ha-sidecar\.io/(detach-retry|keep-off-probe)` }}
{{- $_ := set $policy "finalizers" (list `ha-sidecar\.io/detach-fence`) }}
{{- end }}
{{- if $attacher }}
{{- $annotations = concat $annotations (list `csi\.alpha\.kubernetes\.io/node-id` `ha-sidecar\.io/(volume-handle|in-doubt)`) }}
{{- if eq .Values.failover.fence "network" }}
{{- $annotations = append $annotations `ha-sidecar\.io/fence-(offered|ready|acknowledged)` }}
{{- end }}
{{- $_ := set $policy "finalizers" (list (include "ha-sidecar.attacherFinalizer" .)) }}
{{- $_ = set $policy "status" (list "*") }}
{{- $_ = set $policy "owned" (printf "variables.target.spec.attacher.lowerAscii() == '%s'" (include "ha-sidecar.driverName" . | lower)) }}
{{- end }}
{{- $_ := set $policy "annotations" $annotations }}
{{- $_ = set $policy "rules" (list (dict "apiGroups" (list "storage.k8s.io") "operations" $operations "resources" (list "volumeattachments" "volumeattachments/status"))) }}
# Without its attacher's finalizer, a VolumeAttachment would vanish while its node can still write.
{{ include "ha-sidecar.fieldPolicy" $policy }}
{{- end }}
