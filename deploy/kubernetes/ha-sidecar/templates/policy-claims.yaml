{{- $resources := list }}
{{- if include "ha-sidecar.mayRun" (dict "root" . "name" "provisioner") }}{{ $resources = append $resources "persistentvolumeclaims" }}{{ end }}
{{- if or (include "ha-sidecar.mayRun" (dict "root" . "name" "health")) (include "ha-sidecar.mayRun" (dict "root" . "name" "resizer")) }}
{{- $resources = append $resources "persistentvolumeclaims/status" }}
{{- end }}
{{- if and (include "ha-sidecar.admissionPolicy" .) $resources (not (include "ha-sidecar.cluster" .)) }}
# An owner that does not exist would get a claim deleted. A claim need not name its driver, so this is for all claims.
{{ include "ha-sidecar.fieldPolicy" (dict "root" . "part" "claims" "noun" "PersistentVolumeClaim" "liftedBy" (list "" "persistentvolumes" "")
  "rules" (list (dict "apiGroups" (list "") "operations" (list "UPDATE") "resources" $resources))
  "annotations" (list `volume\.(alpha\.)?kubernetes\.io/selected-node` `volume\.kubernetes\.io/node-expansion-not-required`)
  "finalizers" (list `provisioner\.storage\.kubernetes\.io/cloning-protection`)
  "status" (list "healthStatus" "conditions" "capacity" "allocatedResources" "allocatedResourceStatuses" "currentVolumeAttributesClassName" "modifyVolumeStatus")) }}
{{- end }}
