deployment:
  # -- false: only the ServiceAccount and the roles, for a chart that includes
  # the container in a pod of its own. No Deployment, and no DaemonSet either.
  create: true

# -- Controller pods. One acts, the others wait with warm caches. With
# provisioner.nodeDeployment there is one on each node instead.
replicas: 2

driver:
  # -- The driver's name, as its GetPluginInfo tells it. Leases are named after it.
  name: ""
  # -- Required, with a tag or a digest, unless deployment.create=false.
  image:
    repository: ""
    tag: ""
    # -- Wins over the tag, "sha256:...".
    digest: ""
    pullPolicy: IfNotPresent
  # -- Arguments of the driver's container. $(CSI_ENDPOINT) is the socket's URL,
  # $(NODE_NAME), with provisioner.nodeDeployment, the name of the node.
  args: ["--endpoint=$(CSI_ENDPOINT)"]
  env: []
  volumeMounts: []
  # -- The file of the driver's socket. ha-sidecar looks for it in the volume
  # socketVolume, at /run/csi; the other containers may mount that anywhere.
  socketName: socket
  # -- The same for csi-addons, which failover.fence: network needs. Empty: the driver
  # serves it at socketName.
  addonsSocketName: ""
  # -- The pod's volume with the socket in it.
  socketVolume: socket
  resources: {}
  # -- A controller plugin that mounts, as NFS drivers do to make directories, needs
  # {privileged: true, allowPrivilegeEscalation: true, capabilities: null, runAsUser: 0}.
  securityContext:
    allowPrivilegeEscalation: false
    capabilities: {drop: [ALL]}
    readOnlyRootFilesystem: true
  # -- Make a CSIDriver object.
  createCSIDriver: false
  # -- What it says about attaching: false for a driver without
  # PUBLISH_UNPUBLISH_VOLUME, as for NFS. It cannot be changed later. Pods on volumes
  # that are not attached are not moved: nothing could fence their node.
  attachRequired: true
  # -- What it says about capacity: true has the scheduler place pods only where a
  # CSIStorageCapacity object shows room. It needs provisioner.capacity=true and a
  # driver with GET_CAPACITY: without the objects no pod with a new volume starts.
  storageCapacity: false

sidecar:
  image:
    # -- Required: where you have pushed the image. There is no published one.
    repository: ""
    # -- Empty: the chart's appVersion.
    tag: ""
    digest: ""
    pullPolicy: IfNotPresent
  # -- Controllers to run: health, failover, provisioner, attacher; "*" is all, "-name" takes one out.
  controllers: ["*"]
  timeout: 15s
  workerThreads: 10
  # -- Port of /healthz, /readyz and /metrics.
  httpPort: 8080
  # -- klog verbosity.
  verbosity: 2
  # -- Any further flags. Of one that a value above or below sets too, this one counts.
  extraArgs: []
  # -- Further environment, such as OTEL_EXPORTER_OTLP_ENDPOINT for traces.
  env: []
  resources:
    requests: {cpu: 10m, memory: 40Mi}
  # -- The driver's user, if the socket admits nobody else. null: the pod's, or else 65532.
  runAsUser: null

provisioner:
  # -- Claims worked on at once, and again volumes deleted.
  workerThreads: 100
  # -- A volume that waited for a node is made where that node is, and nowhere else.
  strictTopology: false
  # -- Tell the driver the names of claim and PersistentVolume.
  extraCreateMetadata: false
  # -- Make CSIStorageCapacity objects, which show where the driver has how much room.
  # The scheduler reads them if the CSIDriver says so: driver.storageCapacity.
  capacity: false
  # -- With whom the objects that tell so go: 2 is the Deployment of the Pod, 1 its
  # DaemonSet, 0 the Pod itself, -1 nobody. null: 2, and with nodeDeployment 0: what
  # is told of a node that is gone goes too.
  capacityOwnerLevel: null
  # For drivers whose volumes are on one node: see docs/provisioning.md.
  nodeDeployment:
    # -- A DaemonSet in the place of the Deployment. driver is then the node plugin,
    # with the Controller service too. The provisioner alone runs there.
    enabled: false
    # -- Share the claims also that wait for no pod; false: they are left to others.
    immediateBinding: true
    # -- Longest wait before a node first tries to take such a claim; doubled each time.
    baseDelay: 20s
    # -- Longest wait between two tries.
    maxDelay: 60s
    # -- Nodes, as a number or a percentage, that are updated at once. A node's old
    # Pod is gone before it gets a new one.
    maxUnavailable: 1
    # -- Directory of the node that is /run/csi in the Pod: the kubelet finds the
    # driver at the file driver.socketName there. Empty: /var/lib/kubelet/plugins/<driver.name>.
    socketDir: ""
    # -- In the place of podSecurityContext below: that directory is root's.
    podSecurityContext:
      runAsNonRoot: false
      runAsUser: 0
      runAsGroup: 0
      seccompProfile: {type: RuntimeDefault}

failover:
  # -- off, observe (report what would be done) or enforce.
  mode: observe
  # -- What counts as a fence: none; unpublish, if the driver's ControllerUnpublishVolume
  # really revokes access; or network, if the driver serves NetworkFence of csi-addons. The
  # secrets for the storage are read then, see rbac.secretNamespaces.
  fence: none
  # -- A node has failed once Kubernetes gives it up, after about 50 s (notready), or once
  # it has not renewed its Lease for about 22 s (lease, with a fence).
  nodeFailure: notready
  # -- A number of nodes, or a percentage, less than half, of those that have the driver;
  # 100% for no limit.
  maxFailingNodes: "20%"
  movesPerMinute: 120
  evictDeadline: 60s
  evictGraceMax: 30s
  holdOff: 15s

health:
  interval: 30s
  confirmations: 3
  confirmAfter: 10s

# Finds volumes that fail on a node, with any driver: see docs/nodemonitor.md.
nodeMonitor:
  # -- Run "ha-sidecar node-monitor" on the nodes, with the rights that it needs.
  enabled: false
  # -- A DaemonSet of its own. false: the DaemonSet of the driver's node plugin includes
  # the template ha-sidecar.nodeMonitorContainer.
  createDaemonSet: true
  # -- The account of the DaemonSet's pods. Empty: the release's name with -node-monitor.
  # The chart creates it along with its own DaemonSet, and else only binds the roles to it.
  serviceAccountName: ""
  # -- The kubelet's --root-dir.
  kubeletDir: /var/lib/kubelet
  # -- The socket of the driver's node plugin, below kubeletDir, if the driver reports the
  # health of volumes there, as /var/lib/kubelet/plugins/csi.example.com/csi.sock. Empty: it is not asked.
  driverSocket: ""
  # -- Time between two examinations of a volume.
  interval: 10s
  # -- How long a volume may take to respond before it counts as failed.
  timeout: 15s
  # -- Read a sector of each volume's block device, past the kernel's memory. It needs a
  # privileged container. false: a device that fails is found once its filesystem fails,
  # and the container has only the capability DAC_READ_SEARCH.
  readDevices: true
  # -- Also write a small hidden file to each volume. It needs the capability DAC_OVERRIDE.
  writeProbe: false
  # -- Port of /healthz, /readyz and /metrics.
  httpPort: 8081
  resources:
    requests: {cpu: 5m, memory: 40Mi}
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{operator: Exists}]

leaderElection:
  leaseDuration: 15s
  renewDeadline: 10s
  retryPeriod: 2s

serviceAccount:
  # -- false: the roles are bound to an account that there is, in the release's namespace.
  create: true
  # -- Empty: the release's name. Required with create=false.
  name: ""
  annotations: {}

rbac:
  create: true
  # -- Let provisioner, attacher and fence: network read the secrets that StorageClasses and
  # PersistentVolumes name, in these namespaces. "*" alone is every namespace.
  secretNamespaces: []

imagePullSecrets: []
nodeSelector: {}
tolerations: []
affinity: {}
# -- null: system-cluster-critical in the namespace kube-system, elsewhere none, since
# some clusters refuse the system's classes there.
priorityClassName: null
# -- Use the node's network, for a controller plugin that mounts over it. sidecar.httpPort
# is the node's then.
hostNetwork: false
# -- ha-sidecar and the node monitor serve HTTP on the pod's IP address alone, for pods that
# share a network. kubectl port-forward, which the pages below /debug need, does not work then.
listenOnPodIP: false
# -- Empty: ClusterFirstWithHostNet with hostNetwork, else the cluster's default.
dnsPolicy: ""
# -- At least 10 s more than the flag --drain-timeout, which is 20s unless sidecar.extraArgs says otherwise.
terminationGracePeriodSeconds: 40
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: {type: RuntimeDefault}
# -- Further volumes of the pod, for the driver.
volumes: []
# -- Further containers of the pod, such as node-driver-registrar. The directory of
# the driver's socket is the volume driver.socketVolume.
extraContainers: []

podDisruptionBudget:
  # -- Only with more than one replica.
  create: true
