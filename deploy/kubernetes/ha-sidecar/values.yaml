# "kubectl ha-sidecar init" writes these values for your cluster. docs/reference/values.md explains them.
image: ""                 # Required, such as registry.example.com/ha-sidecar:TAG. Without a tag: the chart's appVersion.

cluster:                  # Failover for all CSI drivers, which keep their sidecars.
  enabled: null           # null: true, unless the values name a driver or this is a subchart. false: one driver's sidecar.
  drivers: []             # The CSI drivers to cover. Empty: all.
  fences: {}              # detach, network or none for each StorageClass, such as {managed-csi: detach}.
  power:
    secretName: ""        # The Secret with power.yaml and any CA certificate. Empty: no machine is switched off.
    image: {repository: "", tag: "", digest: ""}  # Only for fence_* agents and scripts. Empty: as in "image".
  volumeMounts: []        # Mounts of "volumes" in ha-sidecar's container, such as an agent of your own.
  cleanupJob: null        # The hook that cleans up after an uninstall. null: Helm decides. Set true with Argo CD.

openshift: null           # Grant the SecurityContextConstraints that the pods need. null: if Helm finds that API.
priorityClassName: null   # null: system-cluster-critical for all drivers or in kube-system, else none.
dnsPolicy: ""             # With Default, power devices are found while the cluster's DNS is down, but no Services.
imagePullSecrets: []

sidecar:                  # ha-sidecar's own container, also if it runs beside no driver.
  image: {repository: "", tag: "", digest: "", pullPolicy: IfNotPresent}  # The name in parts, in place of "image".
  resources: {requests: {cpu: 10m, memory: 96Mi}}  # Enough for about 2,000 pods and 1,500 volumes.
  env: []                 # Variables for ha-sidecar and its agents, such as HTTPS_PROXY.
  extraArgs: []           # Flags, as --flag=value. They override the flags that other values set.
  httpPort: 8080          # The port of the probes, the metrics and "kubectl ha-sidecar status".
  verbosity: 2            # klog's verbosity.
  runAsUser: null         # The driver's user, if no other can open its socket. null: the pod's user, else 65532.
  controllers: ["*"]      # Beside a driver: "*" is all but resizer and snapshotter, and "-name" disables one.
  timeout: 15s            # Beside a driver: the time limit of a call. The snapshotter gets at least 1m.
  workerThreads: 10       # Beside a driver.

failover:
  mode: observe           # off, observe (only report what would be done) or enforce.
  scope: all              # opt-in: only the pods of claims and namespaces with ha-sidecar.io/failover=enabled.

  # ---------- Most clusters need nothing below this line. ----------

  # -- When a node counts as failed. notready: when Kubernetes marks it so, after about 50 s. A duration from 5s on:
  # when it has missed a heartbeat, and has not answered for that long; needs a fence. lease is 10s.
  nodeFailure: notready
  # -- How long after Ready has become Unknown a node is not fenced while its machine still answers. A healthy kubelet
  # can need that time to reconnect to the API server. 0s: no such wait.
  reconnectTimeout: 60s
  # -- Whether the cloud's shutdown taint means that the machine is off. auto: only on platforms that cannot
  # hibernate, or for a pod with only the platform's own disks. always: a VM that resumes is a second writer. never.
  trustShutdownTaint: auto
  # -- Count a Node that is deleted while it is not Ready as off. Only for platforms that delete a Node
  # after its machine is gone. Never on OpenStack, which can delete a VM that still runs.
  trustNodeDeletion: false
  # -- Delete a pod gracefully although a PodDisruptionBudget denies its eviction: at evictDeadline, or at once if it is not ready.
  overridePDB: false
  # -- At evictDeadline, likewise if an admission webhook or policy denies it. Needs overridePDB.
  overrideEvictionWebhooks: false
  # -- Use a storage fence only for volumes like one that has passed "fence test". false risks two writers.
  requireProof: true
  # -- Limit of the circuit breaker: a number, or a percentage below 50% of the nodes with any covered driver.
  # 100% disables it.
  maxFailingNodes: "20%"
  # -- The same limit for nodes that answer nothing while most others do, as in a lost rack: a number, or a
  # percentage below 50%. Empty: maxFailingNodes.
  maxSilentNodes: ""
  movesPerMinute: 120
  evictDeadline: 60s
  evictGraceMax: 30s
  # A new leader moves no pod for this long. Empty: 15s, but no wait for a node that it saw fail as a standby.
  holdOff: ""
  # -- Beside a driver: none; detach, if its ControllerUnpublishVolume really revokes access; or
  # network, if it serves NetworkFence of csi-addons. network reads the storage's secrets: see
  # rbac.secretNamespaces.
  fence: none
  # -- For the network fence, where the storage sees the nodes, unless the node monitor reports that:
  # [InternalIP], or entries such as node-1=10.9.0.1. Without either, the fence is not set. See docs/setup/ceph.md.
  fenceAddresses: []

health:
  interval: 30s
  confirmations: 3
  confirmAfter: 10s
  # -- Beside a driver that reports a volume as abnormal (VolumeCondition, up to CSI 1.12). report: only record an
  # event. failover: move the pod. Some drivers call healthy volumes abnormal, so watch the events first.
  legacyAbnormal: report

# Finds volumes that fail on a node, with any driver: see docs/setup/node-monitor.md.
nodeMonitor:
  # -- Run "ha-sidecar node-monitor" on the nodes, with the permissions that it needs. null: wherever pods
  # can move, so not with failover.mode=off. Its namespace must admit privileged pods.
  enabled: null
  # -- false: include the template ha-sidecar.nodeMonitorContainer in the DaemonSet of the driver's node
  # plugin instead.
  createDaemonSet: true
  # -- The monitor's ServiceAccount. Empty: the release's name with -node-monitor. With
  # createDaemonSet=false the chart does not create it, and only binds the roles.
  serviceAccountName: ""
  # -- The kubelet's --root-dir. With any other directory the monitor is not ready.
  # MicroK8s: /var/snap/microk8s/common/var/lib/kubelet. k0s: /var/lib/k0s/kubelet.
  kubeletDir: /var/lib/kubelet
  # -- Socket of the driver's node plugin, if that reports volume health. It must be below kubeletDir,
  # such as /var/lib/kubelet/plugins/csi.example.com/csi.sock. Empty: the driver is not polled.
  driverSocket: ""
  # -- Time between checks of a volume.
  interval: 10s
  # -- How long a volume may take to respond before it counts as stalled.
  timeout: 15s
  # -- Read a sector of each volume's block device, bypassing the page cache. Needs a privileged
  # container. false: the container has only DAC_OVERRIDE, and a failed device is found by its state
  # or once its filesystem fails.
  readDevices: true
  # -- Also write and sync a small temporary file on each volume.
  writeProbe: false
  # -- Port of /healthz, /readyz and /metrics.
  httpPort: 8081
  resources:
    requests: {cpu: 5m, memory: 64Mi}
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{operator: Exists}]
  # -- The monitor also stays off Fargate and virtual-kubelet nodes, whatever you set here.
  affinity: {}
  # -- A DaemonSet has one pod on each node, so DoNotSchedule can only leave a node without its monitor.
  topologySpreadConstraints: []
  podLabels: {}
  podAnnotations: {}

# For the Prometheus Operator and Grafana: see docs/troubleshooting.md#set-up-the-alerts.
monitoring:
  podMonitor:
    # -- Create a PodMonitor. Needs the Prometheus Operator's CRDs.
    enabled: false
    # -- Labels by which your Prometheus selects it, such as {release: kube-prometheus-stack}.
    labels: {}
    # -- Time between scrapes. Empty: 30s.
    interval: ""
    # -- Labels of the pods that have the ha-sidecar container. Required with deployment.create=false, unless inject has found them.
    selector: {}
    # -- Labels of the pods that have the node monitor. Required with nodeMonitor.createDaemonSet=false.
    nodeMonitorSelector: {}
  prometheusRule:
    # -- Create a PrometheusRule with the alerts. Needs the Prometheus Operator's CRDs.
    enabled: false
    # -- Labels by which your Prometheus selects it.
    labels: {}
    # -- Names of alerts to leave out.
    disabled: []
    # -- Address of docs/troubleshooting.md. Each alert links to its section there. Empty: the project's page.
    runbookURL: ""
    # -- The label that names the cluster of a series, if one Prometheus has several clusters. Each gets its own alerts.
    clusterLabel: cluster
  dashboard:
    # -- Create a ConfigMap with the Grafana dashboard.
    enabled: false
    # -- Labels by which Grafana's sidecar finds it.
    labels: {grafana_dashboard: "1"}
    # -- Empty: the release's namespace.
    namespace: ""

leaderElection:
  leaseDuration: 15s
  # -- How long the leader acts without a renewal. It outlasts an election of etcd with the timers of k3s.
  renewDeadline: 12s
  retryPeriod: 2s

serviceAccount:
  # -- false: bind the roles to an existing ServiceAccount in the release's namespace.
  create: true
  # -- Empty: the release's name. Required with create=false.
  name: ""
  # -- Whether the driver itself may write Kubernetes objects with an existing account. inject finds that out.
  driverWrites: true
  # -- Whether the driver's roles allow patch of pods, but not update. The policy tolerations would deny its patches, so
  # the chart leaves out that policy and its role. inject finds that out, and so does Helm for roles that exist.
  driverPatchesPods: false
  # -- Such as {eks.amazonaws.com/role-arn: ARN}, which gives the AWS agent its role.
  annotations: {}

rbac:
  create: true
  # -- Namespaces in which ha-sidecar may read the secrets that StorageClasses, snapshot classes and
  # PersistentVolumes name. ["*"] is every namespace.
  secretNamespaces: []
  # -- Whether observe mode may evict and delete pods and VolumeAttachments, to finish a move that enforce
  # has begun. null: while helm upgrade finds such a move or a pod that enforces, and always for
  # ha-sidecar.container. Set true to leave enforce with helm template or Argo CD, which find nothing.
  finishMoves: null
  # -- Limit the ServiceAccount to ha-sidecar's own keys on Nodes and its own ConfigMaps. Set false if the
  # driver writes others with this account. null: on with serviceAccount.create, or without serviceAccount.driverWrites;
  # the policy tolerations is on with any account. With false, ha-sidecar may not patch pods, and so cannot keep
  # Kubernetes from starting a second writer.
  admissionPolicy: null

deployment:
  # -- false: create only the ServiceAccount and roles, and no Deployment or DaemonSet. For a parent
  # chart that includes the container in its own pod.
  create: true
  # -- Set by "kubectl ha-sidecar inject", which writes the container. The roles then cover all controllers.
  injected: false
  # -- The pull secrets of the driver's pod, and its labels as "a=b,c=d". inject sets them.
  imagePullSecrets: []
  selector: ""
  # With injected, Helm first runs ha-sidecar's image once, and fails if that does not work.
  imageTest:
    # -- Set false if the nodes can pull the image only once the driver's chart has created a Secret.
    enabled: true
    # -- How long the pull may take. Keep it below Helm's --timeout.
    timeoutSeconds: 180
    # -- The flags that the image must accept. inject sets them.
    args: []
  # -- The namespace of the pod that has the container. The chart refuses to be installed in another. Empty: any.
  namespace: ""

# -- Name of the Deployment, and prefix of the other objects' names. Empty: from the release's name.
fullnameOverride: ""
# -- Extra labels of all objects and their pods. The chart's own labels win, and no selector changes.
commonLabels: {}
# -- Extra annotations of all objects, but not of their pods.
commonAnnotations: {}

# -- Controller pods. One leads, the others stand by with warm caches. Ignored with
# provisioner.nodeDeployment.
replicas: 2

nodeSelector: {}
tolerations: []
affinity: {}
# -- Added to the chart's constraint, which spreads the replicas over nodes. One for kubernetes.io/hostname
# replaces it. Without a labelSelector, a constraint counts the replicas.
topologySpreadConstraints: []
# -- Use the node's network, for a controller plugin that mounts over it. sidecar.httpPort is then a
# host port, and an empty dnsPolicy means ClusterFirstWithHostNet.
hostNetwork: false
# -- Serve HTTP of ha-sidecar and the node monitor on the pod's IP address instead of all addresses, for
# pods that share a network.
listenOnPodIP: false
# -- The pod's dnsConfig: nameservers, searches and options.
dnsConfig: {}
# -- Entries for the pod's /etc/hosts, which need no DNS: [{ip: 192.0.2.11, hostnames: [bmc-1]}].
hostAliases: []
# -- At least 10 s more than --drain-timeout (20s unless set in sidecar.extraArgs).
terminationGracePeriodSeconds: 40
podAnnotations: {}
# -- Extra labels of the Deployment's or DaemonSet's pods, not the node monitor's.
podLabels: {}
# -- null: the image or OpenShift chooses the user.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: {type: RuntimeDefault}
# -- Extra volumes of the pod, for driver.volumeMounts or cluster.volumeMounts.
volumes: []
# -- Containers that run before the driver starts.
initContainers: []
# -- Extra containers, such as node-driver-registrar. The driver's socket is in the volume
# driver.socketVolume.
extraContainers: []

podDisruptionBudget:
  # -- Only with more than one replica.
  create: true

# ---------- The rest is for a driver's sidecar. A release for all drivers refuses it. ----------

driver:
  # -- The driver's name, as its GetPluginInfo returns it. Leases are named after it.
  name: ""
  # -- Required, with a tag or a digest, unless deployment.create=false.
  image:
    repository: ""
    tag: ""
    # -- "sha256:..."; overrides the tag.
    digest: ""
    pullPolicy: IfNotPresent
  # -- Replaces the image's entrypoint.
  command: []
  # -- Arguments of the driver's container. $(CSI_ENDPOINT) is the socket's URL. With
  # provisioner.nodeDeployment, $(NODE_NAME) is the node's name.
  args: ["--endpoint=$(CSI_ENDPOINT)"]
  env: []
  envFrom: []
  # -- Give a port by its number. For a probe of the socket, add livenessprobe to extraContainers.
  livenessProbe: {}
  volumeMounts: []
  # -- File name of the driver's socket in socketVolume. ha-sidecar mounts that volume at /run/csi;
  # other containers may mount it anywhere.
  socketName: socket
  # -- File name of the csi-addons socket, for failover.fence=network. Empty: socketName.
  addonsSocketName: ""
  # -- The pod's volume with the socket in it.
  socketVolume: socket
  # -- Run the driver as an init container with restartPolicy Always, which the kubelet stops after
  # ha-sidecar has exited. false: a regular container, whose SIGTERM is delayed until 10 s before the
  # end of terminationGracePeriodSeconds. Use false if a webhook drops that field, or if the driver
  # cannot start without one of extraContainers.
  nativeSidecar: true
  resources: {}
  # -- A controller plugin that mounts, as NFS drivers do to make directories, needs
  # {privileged: true, allowPrivilegeEscalation: true, capabilities: null, readOnlyRootFilesystem: false, runAsUser: 0}.
  securityContext:
    allowPrivilegeEscalation: false
    capabilities: {drop: [ALL]}
    readOnlyRootFilesystem: true
  # -- Create a CSIDriver object.
  createCSIDriver: false
  # -- attachRequired of the CSIDriver; immutable. Set false for a driver without
  # PUBLISH_UNPUBLISH_VOLUME, such as NFS. Such a driver has no fence, so its pods leave a dead node
  # only once the machine is off.
  attachRequired: true
  # -- storageCapacity of the CSIDriver: the scheduler places pods only where a CSIStorageCapacity
  # object shows enough capacity. Needs provisioner.capacity=true and a driver with GET_CAPACITY:
  # without the objects no pod with a new volume starts.
  storageCapacity: false
  # -- The hook that restores the pods' tolerations after an uninstall, or an upgrade to failover.mode=off.
  # null: Helm adds it to a release that enforces. Set true with Argo CD.
  cleanupJob: null

provisioner:
  # -- Concurrent provisions, and as many concurrent deletions.
  workerThreads: 100
  # -- With delayed binding, allow only the selected node's topology.
  strictTopology: false
  # -- Pass the claim's and PersistentVolume's names to CreateVolume. See also snapshotter.extraCreateMetadata.
  extraCreateMetadata: false
  # -- Publish CSIStorageCapacity objects. The scheduler reads them only with driver.storageCapacity.
  capacity: false
  # -- Owner of the CSIStorageCapacity objects: 0 the Pod, 1 its controller (such as the DaemonSet), 2
  # the Deployment, -1 none. null: 2, or with nodeDeployment 0, so that a removed node's objects are
  # deleted.
  capacityOwnerLevel: null
  # For drivers whose volumes are on one node: see docs/sidecar/provisioning.md.
  nodeDeployment:
    # -- Run only the provisioner, and the snapshotter if sidecar.controllers names it, in a DaemonSet
    # instead of the Deployment. driver is then the node plugin, and must also serve the Controller service.
    enabled: false
    # -- Also compete for claims with immediate binding. false: another component must select their
    # node.
    immediateBinding: true
    # -- Longest delay before a node's first attempt at such a claim; doubles with each attempt.
    baseDelay: 20s
    # -- Longest delay between attempts.
    maxDelay: 60s
    # -- Nodes, as a number or a percentage, that are updated at once. A node's old
    # Pod is gone before it gets a new one.
    maxUnavailable: 1
    # -- Host directory that is mounted at /run/csi, where the kubelet finds driver.socketName. Empty:
    # /var/lib/kubelet/plugins/<driver.name>.
    socketDir: ""
    # -- Replaces the top-level podSecurityContext, because socketDir belongs to root.
    podSecurityContext:
      runAsNonRoot: false
      runAsUser: 0
      runAsGroup: 0
      seccompProfile: {type: RuntimeDefault}

snapshotter:
  # -- Pass the snapshot's names to CreateSnapshot. csi-driver-nfs refuses them. null: as
  # provisioner.extraCreateMetadata.
  extraCreateMetadata: null
