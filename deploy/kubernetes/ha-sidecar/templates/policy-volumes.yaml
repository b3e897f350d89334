{{- $provisioner := include "ha-sidecar.mayRun" (dict "root" . "name" "provisioner") }}
{{- $attacher := include "ha-sidecar.mayRun" (dict "root" . "name" "attacher") }}
{{- $resizer := include "ha-sidecar.mayRun" (dict "root" . "name" "resizer") }}
{{- $health := include "ha-sidecar.mayRun" (dict "root" . "name" "health") }}
{{- if and (include "ha-sidecar.admissionPolicy" .) (or $provisioner $attacher $resizer $health) }}
{{- $policy := dict "root" . "part" "volumes" "noun" "PersistentVolume" "liftedBy" (list "" "persistentvolumes" "") }}
{{- $operations := list "UPDATE" }}
{{- $annotations := list }}
{{- if $health }}{{ $annotations = append $annotations `ha-sidecar\.io/(failed-nodes|unmountable-on|mount-failed-on)` }}{{ end }}
{{- if include "ha-sidecar.runsMover" . }}{{ $annotations = append $annotations `ha-sidecar\.io/last-move` }}{{ end }}
{{- if $provisioner }}
{{- $annotations = append $annotations `ha-sidecar\.io/claimed` }}
{{- $operations = list "CREATE" "UPDATE" "DELETE" }}
{{- end }}
{{- if not (include "ha-sidecar.cluster" .) }}
{{- /* Where a controller is disabled, its upstream sidecar writes these with the same account. */}}
{{- $annotations = append $annotations `volume\.alpha\.kubernetes\.io/pre-resize-capacity` }}
{{- $_ := set $policy "finalizers" (list (include "ha-sidecar.attacherFinalizer" .) `external-provisioner\.volume\.kubernetes\.io/finalizer`) }}
{{- $_ = set $policy "spec" (list "capacity" "volumeAttributesClassName") }}
{{- $driver := include "ha-sidecar.driverName" . | lower }}
{{- $owned := list (printf "variables.target.spec.?csi.?driver.orValue('').lowerAscii() == '%s'" $driver) }}
{{- $inTree := dict "ebs.csi.aws.com" "awsElasticBlockStore" "pd.csi.storage.gke.io" "gcePersistentDisk" "disk.csi.azure.com" "azureDisk"
  "file.csi.azure.com" "azureFile" "cinder.csi.openstack.org" "cinder" "csi.vsphere.vmware.com" "vsphereVolume" "pxd.portworx.com" "portworxVolume" }}
{{- with get $inTree $driver }}{{ $owned = append $owned (printf "has(variables.target.spec.%s)" .) }}{{ end }}
{{- /* The account chooses the annotations of a new volume, and so they prove nothing there. */}}
{{- range list "provisioned-by" "migrated-to" }}
{{- $owned = append $owned (printf "(request.operation != 'CREATE' && variables.annotationsBefore[?'pv.kubernetes.io/%s'].orValue('').lowerAscii() == '%s')" . $driver) }}
{{- end }}
{{- $_ = set $policy "owned" (join " ||\n" $owned) }}
{{- end }}
{{- $_ := set $policy "annotations" $annotations }}
{{- $_ = set $policy "rules" (list (dict "apiGroups" (list "") "operations" $operations "resources" (list "persistentvolumes"))) }}
# A change of a PersistentVolume's claim and reclaim policy would delete its data.
{{ include "ha-sidecar.fieldPolicy" $policy }}
{{- end }}
