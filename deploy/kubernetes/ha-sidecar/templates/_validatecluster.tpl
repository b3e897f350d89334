{{/* The values that only a sidecar uses: what to do instead, and their defaults. A template cannot
read values.yaml, so only these defaults show which of them the user has set. */}}
{{- define "ha-sidecar.sidecarValues" -}}
- remedy: this release runs no driver; keep the driver's own installation, and name drivers in cluster.drivers
  defaults:
    deployment.injected: false
    deployment.imagePullSecrets: []
    deployment.selector: ""
    deployment.imageTest.enabled: true
    deployment.imageTest.timeoutSeconds: 180
    deployment.imageTest.args: []
    serviceAccount.driverWrites: true
    serviceAccount.driverPatchesPods: false
    driver.name: ""
    driver.image.repository: ""
    driver.image.tag: ""
    driver.image.digest: ""
    driver.image.pullPolicy: IfNotPresent
    driver.command: []
    driver.args: ["--endpoint=$(CSI_ENDPOINT)"]
    driver.env: []
    driver.envFrom: []
    driver.livenessProbe: {}
    driver.volumeMounts: []
    driver.socketName: socket
    driver.addonsSocketName: ""
    driver.socketVolume: socket
    driver.nativeSidecar: true
    driver.resources: {}
    driver.securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    driver.createCSIDriver: false
    driver.attachRequired: true
    driver.storageCapacity: false
- remedy: the driver's own sidecars provision, attach, resize and take snapshots
  defaults:
    sidecar.controllers: ["*"]
    sidecar.workerThreads: 10
    rbac.secretNamespaces: []
    provisioner.workerThreads: 100
    provisioner.strictTopology: false
    provisioner.extraCreateMetadata: false
    provisioner.capacity: false
    provisioner.capacityOwnerLevel: null
    provisioner.nodeDeployment.enabled: false
    provisioner.nodeDeployment.immediateBinding: true
    provisioner.nodeDeployment.baseDelay: 20s
    provisioner.nodeDeployment.maxDelay: 60s
    provisioner.nodeDeployment.maxUnavailable: 1
    provisioner.nodeDeployment.socketDir: ""
    provisioner.nodeDeployment.podSecurityContext: {runAsNonRoot: false, runAsUser: 0, runAsGroup: 0, seccompProfile: {type: RuntimeDefault}}
    snapshotter.extraCreateMetadata: null
- remedy: declare a fence for each StorageClass in cluster.fences; to fence by power, set cluster.power.secretName
  defaults:
    failover.fence: none
- remedy: set cluster.cleanupJob
  defaults:
    driver.cleanupJob: null
- remedy: this release calls no driver
  defaults:
    sidecar.timeout: 15s
    health.confirmations: 3
    health.legacyAbnormal: report
    nodeMonitor.driverSocket: ""
{{- end -}}

{{- define "ha-sidecar.validateCluster" -}}
{{- if contains "iam::ACCOUNT:" (toJson .Values.serviceAccount.annotations) -}}
{{- fail "serviceAccount.annotations still has the example arn:aws:iam::ACCOUNT:role/NAME: write the ARN of your IAM role" -}}
{{- end -}}
{{- $refused := list -}}
{{- range $group := include "ha-sidecar.sidecarValues" . | fromYamlArray -}}
{{- $set := list -}}
{{- range $name, $default := $group.defaults -}}
{{- if not (has (include "ha-sidecar.valueAt" (dict "root" $ "name" $name)) (list "null" (toJson $default))) }}{{ $set = append $set $name }}{{ end -}}
{{- end -}}
{{- with $set }}{{ $refused = append $refused (printf "Remove %s: %s." (join ", " .) $group.remedy) }}{{ end -}}
{{- end -}}
{{- with $refused -}}
{{- fail (printf "Some values have no effect in a release for all drivers, which is the default without driver.name. %s" (join " " .)) -}}
{{- end -}}
{{- include "ha-sidecar.validateDrivers" (.Values.cluster).drivers -}}
{{- end -}}

{{- define "ha-sidecar.validateDrivers" -}}
{{- if and . (kindIs "string" .) -}}
{{- fail (printf "cluster.drivers must be a list: write [%s] in a file, or --set 'cluster.drivers={%s}'" . .) -}}
{{- end -}}
{{- range . | default list -}}
{{- if not (trim .) -}}
{{- fail "cluster.drivers has an empty entry: remove it. For all drivers, write [] in a file, or --set cluster.drivers=null" -}}
{{- else if not (regexMatch "^ *([a-zA-Z0-9]([-a-zA-Z0-9.]{0,61}[a-zA-Z0-9])?|(?i:kubernetes[.]io/nfs)) *$" .) -}}
{{- fail (printf "cluster.drivers has %q: write one name in each entry, as kubectl get csidrivers shows it, or kubernetes.io/nfs for nfs: volumes. For all drivers, leave the list empty" .) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Without this, a release that was meant to fence by power would install and never do so. */}}
{{- define "ha-sidecar.validateNoCluster" -}}
{{- $cluster := .Values.cluster | default dict -}}
{{- $image := ($cluster.power).image | default dict -}}
{{- range $name, $value := dict "drivers" $cluster.drivers "fences" $cluster.fences "cleanupJob" $cluster.cleanupJob "volumeMounts" $cluster.volumeMounts "power.secretName" ($cluster.power).secretName "power.image" (compact (values $image)) -}}
{{- if $value -}}
{{- fail (printf "cluster.%s needs cluster.enabled=true, in a release without a driver: set that, or remove the value" $name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
