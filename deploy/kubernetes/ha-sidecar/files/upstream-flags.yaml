# Generated from internal/cli/inject/flags.go by `make generate`. Do not edit.
leftOut:
- add-dir-header
- alsologtostderr
- alsologtostderrthreshold
- automaxprocs
- enable-node-watcher
- http-endpoint
- kube-api-burst
- kube-api-qps
- leader-election
- leader-election-labels
- leader-election-lease-duration
- leader-election-namespace
- leader-election-renew-deadline
- leader-election-retry-period
- legacy-stderr-threshold-behavior
- log-backtrace-at
- log-dir
- log-file
- log-file-max-size
- log-flush-frequency
- log-json-info-buffer-size
- log-json-split-stream
- log-text-info-buffer-size
- log-text-split-stream
- logtostderr
- max-grpc-log-length
- metrics-address
- metrics-path
- node-list-add-interval
- one-output
- resync
- resync-period
- skip-headers
- skip-log-headers
- stderrthreshold
- v
- vmodule
- volume-list-add-interval
- worker-threads
names:
  attacher:
    default-fstype: attacher-default-fstype
    logging-format: logging-format
    max-entries: max-entries
    node-deployment: node-deployment
    reconcile-sync: reconcile-sync
    resync: resync
    retry-interval-max: attacher-retry-interval-max
    retry-interval-start: attacher-retry-interval-start
    timeout: attacher-timeout
    worker-threads: attacher-worker-threads
  health:
    list-volumes-interval: list-volumes-interval
    logging-format: logging-format
    monitor-interval: monitor-interval
    node-deployment: node-deployment
    timeout: timeout
  provisioner:
    capacity-for-immediate-binding: capacity-for-immediate-binding
    capacity-ownerref-level: capacity-ownerref-level
    capacity-poll-interval: capacity-poll-interval
    capacity-threads: capacity-threads
    cloning-protection-threads: cloning-protection-threads
    controller-publish-readonly: controller-publish-readonly
    default-fstype: provisioner-default-fstype
    enable-capacity: enable-capacity
    enable-pprof: enable-pprof
    extra-create-metadata: extra-create-metadata
    immediate-topology: immediate-topology
    kube-api-capacity-burst: kube-api-capacity-burst
    kube-api-capacity-qps: kube-api-capacity-qps
    logging-format: logging-format
    node-deployment: node-deployment
    node-deployment-base-delay: node-deployment-base-delay
    node-deployment-immediate-binding: node-deployment-immediate-binding
    node-deployment-max-delay: node-deployment-max-delay
    prevent-volume-mode-conversion: prevent-volume-mode-conversion
    retry-interval-max: provisioner-retry-interval-max
    retry-interval-start: provisioner-retry-interval-start
    snapshot-orphan-sweep-interval: snapshot-orphan-sweep-interval
    strict-topology: strict-topology
    timeout: provisioner-timeout
    volume-name-prefix: volume-name-prefix
    volume-name-uuid-length: volume-name-uuid-length
    worker-threads: provisioner-worker-threads
  resizer:
    extra-modify-metadata: extra-modify-metadata
    handle-volume-inuse-error: handle-volume-inuse-error
    logging-format: logging-format
    modify-timeout: modify-timeout
    node-deployment: node-deployment
    resize-timeout: resize-timeout
    retry-interval-max: resizer-retry-interval-max
    retry-interval-start: resizer-retry-interval-start
    timeout: resizer-timeout
    worker-threads: resizer-worker-threads
    workers: resizer-worker-threads
  snapshotter:
    extra-create-metadata: snapshotter-extra-create-metadata
    groupsnapshot-name-prefix: groupsnapshot-name-prefix
    groupsnapshot-name-uuid-length: groupsnapshot-name-uuid-length
    logging-format: logging-format
    node-deployment: node-deployment
    retry-interval-max: snapshotter-retry-interval-max
    retry-interval-start: snapshotter-retry-interval-start
    snapshot-name-prefix: snapshot-name-prefix
    snapshot-name-uuid-length: snapshot-name-uuid-length
    timeout: snapshotter-timeout
    worker-threads: snapshotter-worker-threads
refused:
- csi-address
- kubeconfig
- master
replacedByUserFlag:
  default-fstype:
  - provisioner-default-fstype
  - attacher-default-fstype
  health-interval:
  - list-volumes-interval
  - monitor-interval
  modify-timeout:
  - resizer-timeout
  resize-timeout:
  - resizer-timeout
  retry-interval-max:
  - provisioner-retry-interval-max
  - attacher-retry-interval-max
  - resizer-retry-interval-max
  - snapshotter-retry-interval-max
  retry-interval-start:
  - provisioner-retry-interval-start
  - attacher-retry-interval-start
  - resizer-retry-interval-start
  - snapshotter-retry-interval-start
  timeout:
  - modify-timeout
  - resize-timeout
  - provisioner-timeout
  - attacher-timeout
  - resizer-timeout
  - snapshotter-timeout
  worker-threads:
  - provisioner-worker-threads
  - attacher-worker-threads
  - resizer-worker-threads
  - snapshotter-worker-threads
resizerTimeout: 10s
