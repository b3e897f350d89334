# What a vendor's chart renders: each sidecar has its own timeout, and two have a port.
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:   {name: disk.example.com}   # odd spacing stays
spec: {attachRequired: true}
---
# Source: disk/templates/empty.yaml
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: disk-controller}
rules:
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [nodes, secrets], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: disk-controller}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: disk-controller}
subjects: [{kind: ServiceAccount, name: disk-controller, namespace: storage}]
---
# Source: disk/templates/controller.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: disk-controller
  namespace: storage
spec:
  replicas: 2
  selector:
    matchLabels: {app: disk-controller}
  template:
    metadata:
      labels: {app: disk-controller}
      annotations:
        container.apparmor.security.beta.kubernetes.io/csi-provisioner: unconfined
        kubectl.kubernetes.io/default-container: csi-attacher
    spec:
      serviceAccountName: disk-controller
      imagePullSecrets: [{name: registry}]
      tolerations:
        - {key: CriticalAddonsOnly, operator: Exists}
      containers:
        - name: csi-attacher
          image: registry.example.com/csi-attacher:v4.12.0
          args: [-csi-address=$(ADDRESS), -timeout=600s, -leader-election, -worker-threads=1000, -kube-api-qps=200, "-metrics-address=:9002"]
          env: &env
            - {name: ADDRESS, value: /csi/csi.sock}
            - {name: HTTPS_PROXY, value: "http://proxy.example.com"}
          resources: &resources
            requests: {cpu: 10m, memory: 20Mi}
            limits: {memory: 200Mi}
          volumeMounts: &mounts
            - {name: socket, mountPath: /csi}
        - name: csi-provisioner
          image: registry.example.com/csi-provisioner:v6.3.0
          args:
            - --csi-address=$(ADDRESS)
            - --timeout=30s
            - --leader-election
            - --extra-create-metadata
            - --default-fstype=ext4
            - --enable-capacity
            - --capacity-ownerref-level=2
            - --http-endpoint=:9001
          env: *env
          ports: [{name: metrics, containerPort: 9001}]
          livenessProbe: {httpGet: {path: /healthz/leader-election, port: metrics}}
          securityContext: {readOnlyRootFilesystem: true}
          resources: *resources
          volumeMounts: *mounts
        - name: csi-resizer
          image: registry.example.com/csi-resizer:v2.2.1
          args: [--csi-address=$(ADDRESS), --timeout=240s, --leader-election, --workers=5, --feature-gates=VolumeAttributesClass=false]
          env: *env
          resources: *resources
          volumeMounts: *mounts
        - name: csi-snapshotter
          image: registry.example.com/csi-snapshotter:v8.6.0
          args: [--csi-address=$(ADDRESS), --leader-election, --automaxprocs]
          env: *env
          resources: *resources
          volumeMounts: *mounts
        # The driver itself.
        - name: disk
          image: registry.example.com/disk:v1
          volumeMounts: *mounts
      volumes:
        - {name: socket, emptyDir: {}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: disk-node
  namespace: storage
spec:
  selector:
    matchLabels: {app: disk-node}
  template:
    metadata:
      labels: {app: disk-node}
    spec:
      tolerations:
      containers:
      - name: registrar
        image: registry.example.com/csi-node-driver-registrar:v2.15.0
        args: [--kubelet-registration-path=/var/lib/k0s/kubelet/plugins/disk/csi.sock]
      volumes:
      - {name: registration, hostPath: {path: /var/lib/k0s/kubelet/plugins_registry/}}
