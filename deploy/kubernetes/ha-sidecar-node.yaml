# Generated from the chart deploy/kubernetes/ha-sidecar and deploy/kubernetes/example-node-values.yaml by `make generate`. Do not edit.
---
# Source: ha-sidecar/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: csi-ha-sidecar
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
---
# Source: ha-sidecar/templates/rbac-core.yaml
# Every controller records events and reads volumes. Cluster-wide controllers also read nodes.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: csi-example:csi-ha-sidecar-core
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments]
    verbs: [get, list, watch]
---
# Source: ha-sidecar/templates/rbac-provisioner.yaml
# Provision and delete. Claims are patched to select a node, to reschedule, and to protect the source of
# a clone.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: csi-example:csi-ha-sidecar-provisioner
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [create, delete, patch]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, patch, update]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get, list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [volumeattributesclasses, csidrivers]
    verbs: [get]
  - apiGroups: [snapshot.storage.k8s.io]
    resources: [volumesnapshots]
    verbs: [get, list, update]
  - apiGroups: [snapshot.storage.k8s.io]
    resources: [volumesnapshotcontents]
    verbs: [get]
---
# Source: ha-sidecar/templates/rbac-core.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-example:csi-ha-sidecar-core
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: csi-example:csi-ha-sidecar-core
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/rbac-provisioner.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-example:csi-ha-sidecar-provisioner
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: csi-example:csi-ha-sidecar-provisioner
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/rbac-provisioner.yaml
# The journal of volumes that are being created.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: csi-ha-sidecar-journal
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, create, update]
---
# Source: ha-sidecar/templates/rbac-provisioner.yaml
# CSIStorageCapacity objects and their owners.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: csi-ha-sidecar-capacity
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [storage.k8s.io]
    resources: [csistoragecapacities]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get]
---
# Source: ha-sidecar/templates/rbac-provisioner.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: csi-ha-sidecar-journal
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: csi-ha-sidecar-journal
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/rbac-provisioner.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: csi-ha-sidecar-capacity
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: csi-ha-sidecar-capacity
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/daemonset.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: csi-ha-sidecar
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
spec:
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 10%
      # Two pods on a node would compete for the socket and the journal.
      maxSurge: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: ha-sidecar
      app.kubernetes.io/instance: csi
  template:
    metadata:
      labels:
        helm.sh/chart: ha-sidecar-0.2.0
        app.kubernetes.io/name: ha-sidecar
        app.kubernetes.io/instance: csi
        app.kubernetes.io/version: "0.2.0"
        app.kubernetes.io/component: csi-node
        app.kubernetes.io/managed-by: Helm
      annotations:
        kubectl.kubernetes.io/default-container: ha-sidecar
    spec:
      serviceAccountName: csi-ha-sidecar
      # At least --drain-timeout, plus 10s to shut down.
      terminationGracePeriodSeconds: 40
      priorityClassName: system-node-critical
      securityContext:
        runAsGroup: 0
        runAsNonRoot: false
        runAsUser: 0
        seccompProfile:
          type: RuntimeDefault
      tolerations:
        - operator: Exists
      initContainers:
        # The kubelet stops the driver only after ha-sidecar has finished its calls and exited.
        - restartPolicy: Always
          name: driver
          image: csi-example-local:v1.0.0
          imagePullPolicy: IfNotPresent
          args:
            - --endpoint=$(CSI_ENDPOINT)
            - --node-id=$(NODE_NAME)
          env:
            - {name: CSI_ENDPOINT, value: "unix:///run/csi/socket"}
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          resources:
            {}
          securityContext:
            allowPrivilegeEscalation: true
            privileged: true
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: socket, mountPath: /run/csi}
            - mountPath: /var/lib/kubelet
              mountPropagation: Bidirectional
              name: kubelet
            - mountPath: /data
              name: data
      containers:
        -
          name: ha-sidecar
          image: registry.example.com/ha-sidecar:0.2.0
          imagePullPolicy: IfNotPresent
          args:
            - --csi-address=/run/csi/socket
            - --controllers=provisioner
            - --timeout=15s
            - --worker-threads=10
            - --provisioner-worker-threads=5
            - --extra-create-metadata=false
            - --enable-capacity
            - --capacity-ownerref-level=0
            - --http-endpoint=:8080
            - --node-deployment
            - --node-deployment-immediate-binding=true
            - --node-deployment-base-delay=20s
            - --node-deployment-max-delay=60s
            - --v=2
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports:
            - {name: http, containerPort: 8080}
          livenessProbe:
            httpGet: {path: /livez, port: http}
          readinessProbe:
            httpGet: {path: /readyz, port: http}
          resources:
            requests:
              cpu: 10m
              memory: 96Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: socket, mountPath: /run/csi}
        - args:
          - --csi-address=/run/csi/socket
          - --kubelet-registration-path=/var/lib/kubelet/plugins/local.csi.example.com/socket
          image: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.15.0
          name: node-driver-registrar
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
          - mountPath: /run/csi
            name: socket
          - mountPath: /registration
            name: registration
      volumes:
        - name: socket
          # The kubelet uses this socket too.
          hostPath:
            path: /var/lib/kubelet/plugins/local.csi.example.com
            type: DirectoryOrCreate
        - hostPath:
            path: /var/lib/kubelet
            type: Directory
          name: kubelet
        - hostPath:
            path: /var/lib/csi-example-local
            type: DirectoryOrCreate
          name: data
        - hostPath:
            path: /var/lib/kubelet/plugins_registry
            type: Directory
          name: registration
---
# Source: ha-sidecar/templates/csidriver.yaml
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: local.csi.example.com
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
spec:
  attachRequired: false
  storageCapacity: true
---
# Source: ha-sidecar/templates/policy-configmaps.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-configmaps
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: configmaps
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar'
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: "csi-example"}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [configmaps]
  validations:
    - expression: object.metadata.name.matches(r'^(ha-sidecar-journal-local-csi-example-com[-.].+|ha-sidecar-fences-local\.csi\.example\.com)$')
      reason: Forbidden
      message: ha-sidecar may write only its own ConfigMaps. If the driver needs this one, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-configmaps.yaml
# RBAC can limit neither create to a name nor update to a prefix. This policy does.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-configmaps
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-configmaps
  validationActions: [Deny]
