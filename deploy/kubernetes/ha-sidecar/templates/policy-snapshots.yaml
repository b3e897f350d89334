{{- if include "ha-sidecar.admissionPolicy" . }}
{{- $group := "snapshot.storage.k8s.io" }}
{{- $liftedBy := list $group "volumesnapshotcontents" "" }}
{{- if include "ha-sidecar.mayRun" (dict "root" . "name" "provisioner") }}
---
# The provisioner only protects a snapshot while a volume is created from it.
{{ include "ha-sidecar.fieldPolicy" (dict "root" . "part" "snapshots" "noun" "VolumeSnapshot" "liftedBy" $liftedBy
  "rules" (list (dict "apiGroups" (list $group) "operations" (list "UPDATE") "resources" (list "volumesnapshots")))
  "finalizers" (list `provisioner\.storage\.kubernetes\.io/volumesnapshot-as-source-protection`)) }}
{{- end }}
{{- if include "ha-sidecar.mayRun" (dict "root" . "name" "snapshotter") }}
{{- $rules := list }}
{{- range list "snapshot" "groupsnapshot" }}
{{- $resources := list (printf "volume%scontents" .) (printf "volume%scontents/status" .) }}
{{- $rules = append $rules (dict "apiGroups" (list (print . ".storage.k8s.io")) "operations" (list "UPDATE") "resources" $resources) }}
{{- end }}
{{- $prefix := `(group)?snapshot\.storage\.kubernetes\.io/volume(group)?snapshot` }}
---
# A change of a content's owner and deletion policy would delete its snapshot.
{{ include "ha-sidecar.fieldPolicy" (dict "root" . "part" "contents" "noun" "snapshot content" "liftedBy" $liftedBy "rules" $rules
  "owned" (printf "variables.target.spec.driver.lowerAscii() == '%s'" (include "ha-sidecar.driverName" . | lower))
  "annotations" (list (print $prefix "-being-created") `ha-sidecar\.io/.+`)
  "finalizers" (list (print $prefix "content-bound-protection"))
  "status" (list "*")) }}
{{- end }}
{{- end }}
