# Generated from values.yaml by `make generate`. Do not edit. "kubectl ha-sidecar chart" takes the defaults from here,
# because helm upgrade --reuse-values overwrites those that Helm stores with a release.
image: ""
cluster:
  enabled: null
  drivers: []
  fences: {}
  power:
    secretName: ""
    image: {repository: "", tag: "", digest: ""}
  volumeMounts: []
  cleanupJob: null
openshift: null
priorityClassName: null
dnsPolicy: ""
imagePullSecrets: []
sidecar:
  image: {repository: "", tag: "", digest: "", pullPolicy: IfNotPresent}
  resources: {requests: {cpu: 10m, memory: 96Mi}}
  env: []
  extraArgs: []
  httpPort: 8080
  verbosity: 2
  runAsUser: null
  controllers: ["*"]
  timeout: 15s
  workerThreads: 10
failover:
  mode: observe
  scope: all
  nodeFailure: notready
  reconnectTimeout: 60s
  trustShutdownTaint: auto
  trustNodeDeletion: false
  overridePDB: false
  overrideEvictionWebhooks: false
  requireProof: true
  maxFailingNodes: "20%"
  maxSilentNodes: ""
  movesPerMinute: 120
  evictDeadline: 60s
  evictGraceMax: 30s
  holdOff: ""
  fence: none
  fenceAddresses: []
health:
  interval: 30s
  confirmations: 3
  confirmAfter: 10s
  legacyAbnormal: report
nodeMonitor:
  enabled: null
  createDaemonSet: true
  serviceAccountName: ""
  kubeletDir: /var/lib/kubelet
  driverSocket: ""
  interval: 10s
  timeout: 15s
  readDevices: true
  writeProbe: false
  httpPort: 8081
  resources:
    requests: {cpu: 5m, memory: 64Mi}
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{operator: Exists}]
  affinity: {}
  topologySpreadConstraints: []
  podLabels: {}
  podAnnotations: {}
monitoring:
  podMonitor:
    enabled: false
    labels: {}
    interval: ""
    selector: {}
    nodeMonitorSelector: {}
  prometheusRule:
    enabled: false
    labels: {}
    disabled: []
    runbookURL: ""
    clusterLabel: cluster
  dashboard:
    enabled: false
    labels: {grafana_dashboard: "1"}
    namespace: ""
leaderElection:
  leaseDuration: 15s
  renewDeadline: 12s
  retryPeriod: 2s
serviceAccount:
  create: true
  name: ""
  driverWrites: true
  driverPatchesPods: false
  annotations: {}
rbac:
  create: true
  secretNamespaces: []
  finishMoves: null
  admissionPolicy: null
deployment:
  create: true
  injected: false
  imagePullSecrets: []
  selector: ""
  imageTest:
    enabled: true
    timeoutSeconds: 180
    args: []
  namespace: ""
fullnameOverride: ""
commonLabels: {}
commonAnnotations: {}
replicas: 2
nodeSelector: {}
tolerations: []
affinity: {}
topologySpreadConstraints: []
hostNetwork: false
listenOnPodIP: false
dnsConfig: {}
hostAliases: []
terminationGracePeriodSeconds: 40
podAnnotations: {}
podLabels: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: {type: RuntimeDefault}
volumes: []
initContainers: []
extraContainers: []
podDisruptionBudget:
  create: true
driver:
  name: ""
  image:
    repository: ""
    tag: ""
    digest: ""
    pullPolicy: IfNotPresent
  command: []
  args: ["--endpoint=$(CSI_ENDPOINT)"]
  env: []
  envFrom: []
  livenessProbe: {}
  volumeMounts: []
  socketName: socket
  addonsSocketName: ""
  socketVolume: socket
  nativeSidecar: true
  resources: {}
  securityContext:
    allowPrivilegeEscalation: false
    capabilities: {drop: [ALL]}
    readOnlyRootFilesystem: true
  createCSIDriver: false
  attachRequired: true
  storageCapacity: false
  cleanupJob: null
provisioner:
  workerThreads: 100
  strictTopology: false
  extraCreateMetadata: false
  capacity: false
  capacityOwnerLevel: null
  nodeDeployment:
    enabled: false
    immediateBinding: true
    baseDelay: 20s
    maxDelay: 60s
    maxUnavailable: 1
    socketDir: ""
    podSecurityContext:
      runAsNonRoot: false
      runAsUser: 0
      runAsGroup: 0
      seccompProfile: {type: RuntimeDefault}
snapshotter:
  extraCreateMetadata: null
