{{/* Rejects values that ha-sidecar would reject or lack the permissions for. Failing the install is
better than a container that does not start and attaches nothing. */}}
{{- define "ha-sidecar.validate" -}}
{{- if hasKey . "userValues" -}}
{{- fail "driver.name is required: the name that the driver's GetPluginInfo returns. Or include ha-sidecar.sidecar, which takes it as an argument" -}}
{{- end -}}
{{- if include "ha-sidecar.cluster" . -}}
{{- /* First, so that no check below asks for another value that has no effect. */ -}}
{{- include "ha-sidecar.validateCluster" . -}}
{{- include "ha-sidecar.validateControllers" . -}}
{{- else if .Values.provisioner.nodeDeployment.enabled -}}
{{- include "ha-sidecar.validateNode" . -}}
{{- else -}}
{{- include "ha-sidecar.validateControllers" . -}}
{{- end -}}
{{- if ne (.Values.deployment.namespace | default .Release.Namespace) .Release.Namespace -}}
{{- fail (printf "deployment.namespace=%[1]s: the roles belong in the namespace of the driver's pod, and not in %[2]s: use -n %[1]s" .Values.deployment.namespace .Release.Namespace) -}}
{{- end -}}
{{- include "ha-sidecar.validateArgs" . -}}
{{- include "ha-sidecar.validateDurations" . -}}
{{- include "ha-sidecar.validateNodeFailure" . -}}
{{- include "ha-sidecar.validateElection" . -}}
{{- include "ha-sidecar.validateDrain" . -}}
{{- if .Values.deployment.create }}{{ include "ha-sidecar.validatePod" . }}{{ end -}}
{{- if and .Values.driver.addonsSocketName (ne .Values.failover.fence "network") -}}
{{- fail "driver.addonsSocketName needs failover.fence=network: set that, or leave the name empty" -}}
{{- end -}}
{{- if and .Values.failover.fenceAddresses (ne .Values.failover.fence "network") (not (include "ha-sidecar.cluster" .)) -}}
{{- fail "failover.fenceAddresses needs failover.fence=network: set that, or leave the list empty" -}}
{{- end -}}
{{- $byte := "(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])" -}}
{{- $entry := printf `(?i)^ *(internalip|[a-z0-9.-]+ *= *(%s(\.%s){3}|[0-9a-f]*:[0-9a-f]*:[0-9a-f.:]*)(/[1-9][0-9]*)?) *$` $byte $byte -}}
{{- range .Values.failover.fenceAddresses -}}
{{- if not (regexMatch $entry .) -}}
{{- fail (printf "failover.fenceAddresses has %q: write InternalIP, or one NODE=ADDRESS in each entry, such as node-1=10.9.0.1 or node-1=fd00::1" .) -}}
{{- end -}}
{{- end -}}
{{- with and (include "ha-sidecar.nodeMonitorEnabled" .) .Values.nodeMonitor -}}
{{- if and (not .createDaemonSet) (not .serviceAccountName) -}}
{{- fail "nodeMonitor.createDaemonSet=false needs nodeMonitor.serviceAccountName: the account of the pods that have the node monitor" -}}
{{- end -}}
{{- if lt (min (include "ha-sidecar.milliseconds" .interval | int64) (include "ha-sidecar.milliseconds" .timeout | int64)) 1000 -}}
{{- fail (printf "nodeMonitor.interval=%s and nodeMonitor.timeout=%s must be at least 1s" .interval .timeout) -}}
{{- end -}}
{{- if and .driverSocket (not (hasPrefix (printf "%s/" (clean .kubeletDir)) (trimPrefix "unix://" .driverSocket))) -}}
{{- fail (printf "nodeMonitor.driverSocket=%s must be a full path below nodeMonitor.kubeletDir=%s, the only host directory in which the node monitor can reach a socket" .driverSocket .kubeletDir) -}}
{{- end -}}
{{- end -}}
{{- if and .Values.driver.storageCapacity (not .Values.provisioner.capacity) -}}
{{- fail "driver.storageCapacity=true needs provisioner.capacity=true: without CSIStorageCapacity objects no pod with a new volume starts" -}}
{{- end -}}
{{- end -}}

{{/* The grace period must cover the drain and the shutdown after it. */}}
{{- define "ha-sidecar.validateDrain" -}}
{{- if and .Values.deployment.create (not (include "ha-sidecar.cluster" .)) -}}
{{- $drain := include "ha-sidecar.drainTimeout" . -}}
{{- $least := add 10 (div (add 999 (include "ha-sidecar.milliseconds" $drain | int64)) 1000) -}}
{{- if lt (int64 .Values.terminationGracePeriodSeconds) $least -}}
{{- fail (printf "terminationGracePeriodSeconds=%v: at least %d, 10 more than --drain-timeout=%s, or the process is killed in the middle of a call to the driver" .Values.terminationGracePeriodSeconds $least $drain) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "ha-sidecar.validateControllers" -}}
{{- $health := include "ha-sidecar.runs" (dict "root" . "name" "health") -}}
{{- $failover := include "ha-sidecar.runs" (dict "root" . "name" "failover") -}}
{{- $attacher := include "ha-sidecar.runs" (dict "root" . "name" "attacher") -}}
{{- $provisioner := include "ha-sidecar.runs" (dict "root" . "name" "provisioner") -}}
{{- $resizer := include "ha-sidecar.runs" (dict "root" . "name" "resizer") -}}
{{- $snapshotter := include "ha-sidecar.runs" (dict "root" . "name" "snapshotter") -}}
{{- if not (or $health $failover $provisioner $attacher $resizer $snapshotter) -}}
{{- fail "sidecar.controllers runs nothing" -}}
{{- end -}}
{{- if and $failover (not $health) -}}
{{- fail "sidecar.controllers: failover needs health, whose verdicts it acts on" -}}
{{- end -}}
{{- with regexFind "^[0-9]+%$" (toString .Values.failover.maxFailingNodes) -}}
{{- $share := trimSuffix "%" . | int -}}
{{- if and (ge $share 50) (lt $share 100) -}}
{{- fail (printf "failover.maxFailingNodes=%s: must be less than half, since the other nodes have to run the pods; or 100%% for no limit" .) -}}
{{- end -}}
{{- end -}}
{{- if and (eq (include "ha-sidecar.mode" .) "enforce") (not (include "ha-sidecar.cluster" .)) (not (and $health $failover $attacher)) -}}
{{- fail "failover.mode=enforce needs health, failover and attacher in sidecar.controllers" -}}
{{- end -}}
{{- end -}}

{{/* nodeDeployment runs only the provisioner and the snapshotter. */}}
{{- define "ha-sidecar.validateNode" -}}
{{- range $name := list "health" "failover" "attacher" "resizer" -}}
{{- if and (has $name $.Values.sidecar.controllers) (include "ha-sidecar.selected" (dict "root" $ "name" $name)) -}}
{{- fail (printf "sidecar.controllers: provisioner.nodeDeployment runs only the provisioner and the snapshotter: remove %s here, and run it once for the cluster, in a second release with --set 'sidecar.controllers={*,-provisioner%s}'" $name (ternary ",resizer" "" (eq $name "resizer"))) -}}
{{- end -}}
{{- end -}}
{{- if not (or (include "ha-sidecar.runs" (dict "root" . "name" "provisioner")) (include "ha-sidecar.runs" (dict "root" . "name" "snapshotter"))) -}}
{{- fail "sidecar.controllers runs nothing with provisioner.nodeDeployment, which runs only the provisioner and the snapshotter: add one of them" -}}
{{- end -}}
{{- if eq (include "ha-sidecar.mode" .) "enforce" -}}
{{- fail "failover.mode=enforce with provisioner.nodeDeployment: pods are moved by one ha-sidecar for the cluster: set it in a second release with --set 'sidecar.controllers={*,-provisioner}'" -}}
{{- end -}}
{{- if gt (include "ha-sidecar.capacityOwnerLevel" . | int) 1 -}}
{{- fail (printf "provisioner.capacityOwnerLevel=%v with provisioner.nodeDeployment: a DaemonSet has no owner: use 0 (the Pod) or 1 (the DaemonSet)" .Values.provisioner.capacityOwnerLevel) -}}
{{- end -}}
{{- end -}}

{{/* Flags that roles, probes or the socket's mount depend on must be set through values. For any
other flag, extraArgs overrides the chart. */}}
{{- define "ha-sidecar.validateArgs" -}}
{{- $values := dict "failover-mode" "failover.mode" "fence" "failover.fence" "controllers" "sidecar.controllers" "node-deployment" "provisioner.nodeDeployment.enabled" "enable-capacity" "provisioner.capacity" "capacity-ownerref-level" "provisioner.capacityOwnerLevel" "http-endpoint" "sidecar.httpPort" "metrics-address" "sidecar.httpPort" "csi-address" "driver.socketName (the file name only)" "csi-addons-address" "driver.addonsSocketName (the file name only)" -}}
{{- $cluster := include "ha-sidecar.cluster" . -}}
{{- $clusterValues := dict "drivers" "cluster.drivers" "power-config" "cluster.power.secretName" -}}
{{- $sidecarFlags := list "csi-address" "csi-addons-address" "controllers" "fence" "fence-addresses" "node-deployment" "enable-capacity" "capacity-ownerref-level" "timeout" "drain-timeout" "health-confirmations" "leader-election" -}}
{{- $switches := include "ha-sidecar.failoverSwitches" . | fromYaml -}}
{{- $overridesPDB := .Values.failover.overridePDB -}}
{{- $refused := list -}}
{{- range $arg := include "ha-sidecar.joinedArgs" .Values.sidecar.extraArgs | fromJsonArray -}}
{{- $flag := regexFind `^--?[^=\s]+` $arg | trimAll "-" | replace "_" "-" -}}
{{- $off := regexMatch "=(0|f|F|false|False|FALSE)$" $arg -}}
{{- if eq $flag "override-pdb" }}{{ $overridesPDB = not $off }}{{ end -}}
{{- if and $cluster (has $flag $sidecarFlags) -}}
{{- $refused = append $refused (printf "remove --%s: ha-sidecar cluster has no such flag" $flag) -}}
{{- else if hasKey $clusterValues $flag -}}
{{- $refused = append $refused (printf "set %s instead of --%s" (get $clusterValues $flag) $flag) -}}
{{- else if and $off (get $.Values.failover (get $switches $flag)) -}}
{{- $refused = append $refused (printf "remove %s, which contradicts failover.%s=true" $arg (get $switches $flag)) -}}
{{- else if hasKey $values $flag -}}
{{- $refused = append $refused (printf "set %s instead of --%s" (get $values $flag) $flag) -}}
{{- else if or (not (regexMatch `^--?[a-zA-Z][^=\s]*(=|$)` $arg)) (regexMatch `\s--[a-z]` $arg) -}}
{{- $refused = append $refused (printf "write one --flag=value in each entry, not %q" $arg) -}}
{{- else if and (eq $flag "leader-election-namespace") $.Values.rbac.create -}}
{{- $refused = append $refused "remove --leader-election-namespace and install the release in the namespace that you want: the roles for the leases and the journal are created there" -}}
{{- else if and (eq $flag "leader-election") $.Values.provisioner.nodeDeployment.enabled (not $off) -}}
{{- $refused = append $refused "remove --leader-election: with provisioner.nodeDeployment every node's Pod acts, so there is no leader" -}}
{{- else if and (eq $flag "leader-election") $off (not $.Values.provisioner.nodeDeployment.enabled) -}}
{{- if eq (include "ha-sidecar.mode" $) "enforce" -}}
{{- $refused = append $refused "--leader-election=false with failover.mode=enforce: two processes could act at once" -}}
{{- else if and $.Values.deployment.create (gt (int $.Values.replicas) 1) -}}
{{- $refused = append $refused "--leader-election=false needs replicas=1: two processes would attach at once" -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- with $refused -}}
{{- fail (printf "sidecar.extraArgs: %s" (join "; " (uniq .))) -}}
{{- end -}}
{{- if and .Values.failover.overrideEvictionWebhooks (not $overridesPDB) -}}
{{- fail "failover.overrideEvictionWebhooks=true needs failover.overridePDB=true: a pod that is deleted despite a webhook passes no disruption budget either" -}}
{{- end -}}
{{- end -}}

{{- define "ha-sidecar.validateDurations" -}}
{{- range $name, $value := dict "sidecar.timeout" .Values.sidecar.timeout "failover.evictDeadline" .Values.failover.evictDeadline "health.interval" .Values.health.interval "health.confirmAfter" .Values.health.confirmAfter "leaderElection.retryPeriod" .Values.leaderElection.retryPeriod "provisioner.nodeDeployment.baseDelay" .Values.provisioner.nodeDeployment.baseDelay -}}
{{- if lt (include "ha-sidecar.milliseconds" $value | int64) 1 -}}
{{- fail (printf "%s=%s: must be positive" $name $value) -}}
{{- end -}}
{{- end -}}
{{- $node := .Values.provisioner.nodeDeployment -}}
{{- if lt (include "ha-sidecar.milliseconds" $node.maxDelay | int64) (include "ha-sidecar.milliseconds" $node.baseDelay | int64) -}}
{{- fail (printf "provisioner.nodeDeployment.maxDelay=%s: must not be shorter than baseDelay=%s" $node.maxDelay $node.baseDelay) -}}
{{- end -}}
{{- if lt (include "ha-sidecar.milliseconds" .Values.failover.evictGraceMax | int64) 1000 -}}
{{- fail (printf "failover.evictGraceMax=%s: at least 1s, since 0 removes a pod that may still run" .Values.failover.evictGraceMax) -}}
{{- end -}}
{{- end -}}

{{- define "ha-sidecar.validateNodeFailure" -}}
{{- $value := .Values.failover.nodeFailure -}}
{{- if not (has $value (list nil "" "notready")) -}}
{{- $silence := ternary "10s" (toString $value) (eq (toString $value) "lease") -}}
{{- if not (include "ha-sidecar.isDuration" $silence) -}}
{{- fail (printf "failover.nodeFailure=%v: use notready, lease or a duration such as 20s" $value) -}}
{{- else if lt (include "ha-sidecar.milliseconds" $silence | int64) 5000 -}}
{{- fail (printf "failover.nodeFailure=%v: use at least 5s, or a few lost packets would get a node fenced" $value) -}}
{{- else if and (not (include "ha-sidecar.cluster" .)) (eq .Values.failover.fence "none") -}}
{{- fail (printf "failover.nodeFailure=%v needs failover.fence=detach or network: while a node is still Ready, only a fence ensures that it has stopped writing" $value) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "ha-sidecar.validateElection" -}}
{{- $l := .Values.leaderElection -}}
{{- $lease := include "ha-sidecar.milliseconds" $l.leaseDuration | int64 -}}
{{- $renew := include "ha-sidecar.milliseconds" $l.renewDeadline | int64 -}}
{{- $retry := include "ha-sidecar.milliseconds" $l.retryPeriod | int64 -}}
{{- if le (mul (div $lease 1000) 1000) $renew -}}
{{- fail (printf "leaderElection.leaseDuration=%s: must be longer, in whole seconds, than renewDeadline=%s" $l.leaseDuration $l.renewDeadline) -}}
{{- end -}}
{{- if le (mul $renew 10) (mul $retry 12) -}}
{{- fail (printf "leaderElection.renewDeadline=%s: must be longer than 1.2 times retryPeriod=%s" $l.renewDeadline $l.retryPeriod) -}}
{{- end -}}
{{- end -}}

{{- define "ha-sidecar.isDuration" -}}
{{- if regexMatch `^([0-9]+(\.[0-9]+)?(ms|s|m|h))+$` . }}true{{ end -}}
{{- end -}}

{{/* A duration such as 1m30s in milliseconds. */}}
{{- define "ha-sidecar.milliseconds" -}}
{{- $sum := 0.0 -}}
{{- range regexFindAll "[0-9]+(\\.[0-9]+)?(ms|s|m|h)" . -1 -}}
{{- $unit := regexFind "[a-z]+" . -}}
{{- $sum = addf $sum (mulf (float64 (trimSuffix $unit .)) (get (dict "ms" 1.0 "s" 1000.0 "m" 60000.0 "h" 3600000.0) $unit)) -}}
{{- end -}}
{{- int64 (round $sum 0) -}}
{{- end -}}
