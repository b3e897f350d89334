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
# Source: ha-sidecar/templates/policy-capacity.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-capacity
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
    - name: capacity
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [storage.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: [csistoragecapacities]
        scope: "*"
  validations:
    - expression: >-
        [object, oldObject].all(o, o == null ||
          o.metadata.?labels[?'csi.storage.k8s.io/drivername'].orValue('').lowerAscii() == 'local.csi.example.com')
      reason: Forbidden
      message: ha-sidecar may not write a CSIStorageCapacity of another driver. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-claims.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-claims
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
    - name: claims
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: ["UPDATE"]
        resources: ["persistentvolumeclaims"]
        scope: "*"
  variables:
    - name: lifted
      expression: "authorizer.group('').resource('persistentvolumes').subresource('').check('update').allowed()"
    # A creation or deletion changes no field.
    - name: target
      expression: "dyn(request.operation == 'CREATE' ? object : oldObject)"
    - name: result
      expression: "dyn(request.operation == 'DELETE' ? oldObject : object)"
    - name: isStatus
      expression: request.?subResource.orValue('') == 'status'
    - name: ownFields
      expression: >-
        variables.isStatus ? ["healthStatus","conditions","capacity","allocatedResources","allocatedResourceStatuses","currentVolumeAttributesClassName","modifyVolumeStatus"] : []
    - name: fieldsAfter
      expression: "dyn(variables.isStatus ? variables.result.?status.orValue({}) : variables.result.spec)"
    - name: annotationsAfter
      expression: variables.result.metadata.?annotations.orValue({})
    - name: finalizersAfter
      expression: variables.result.metadata.?finalizers.orValue([])
    - name: labelsAfter
      expression: variables.result.metadata.?labels.orValue({})
    - name: fieldsBefore
      expression: "dyn(variables.isStatus ? variables.target.?status.orValue({}) : variables.target.spec)"
    - name: annotationsBefore
      expression: variables.target.metadata.?annotations.orValue({})
    - name: finalizersBefore
      expression: variables.target.metadata.?finalizers.orValue([])
    - name: labelsBefore
      expression: variables.target.metadata.?labels.orValue({})
  validations:
    - expression: >-
        variables.target.metadata.?ownerReferences.orValue([]) == variables.result.metadata.?ownerReferences.orValue([]) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may not change the owners of a PersistentVolumeClaim. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.fieldsBefore == variables.fieldsAfter ||
        (variables.fieldsBefore.filter(k, !(k in variables.fieldsAfter)) +
          variables.fieldsAfter.filter(k, !(k in variables.fieldsBefore) || variables.fieldsBefore[k] != variables.fieldsAfter[k])
        ).all(k, k in variables.ownFields || '*' in variables.ownFields) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own fields of a PersistentVolumeClaim. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.labelsBefore == variables.labelsAfter ||
        (variables.labelsBefore.filter(k, !(k in variables.labelsAfter)) +
          variables.labelsAfter.filter(k, !(k in variables.labelsBefore) || variables.labelsBefore[k] != variables.labelsAfter[k])
        ).all(k, k.matches(r'^((.+\.)?local\.csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own labels of a PersistentVolumeClaim. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.annotationsBefore == variables.annotationsAfter ||
        (variables.annotationsBefore.filter(k, !(k in variables.annotationsAfter)) +
          variables.annotationsAfter.filter(k, !(k in variables.annotationsBefore) || variables.annotationsBefore[k] != variables.annotationsAfter[k])
        ).all(k, k.matches(r'^(volume\.(alpha\.)?kubernetes\.io/selected-node|volume\.kubernetes\.io/node-expansion-not-required|(.+\.)?local\.csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own annotations of a PersistentVolumeClaim. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.finalizersBefore == variables.finalizersAfter ||
        (variables.finalizersBefore.filter(k, !(k in variables.finalizersAfter)) +
          variables.finalizersAfter.filter(k, !(k in variables.finalizersBefore))
        ).all(k, k.matches(r'^(provisioner\.storage\.kubernetes\.io/cloning-protection|(.+\.)?local\.csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own finalizers of a PersistentVolumeClaim. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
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
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: "csi-example"}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [configmaps]
        scope: "*"
  validations:
    - expression: object.metadata.name.matches(r'^(ha-sidecar-journal-local-csi-example-com[-.].+|ha-sidecar-(fences|holds)-local\.csi\.example\.com)$')
      reason: Forbidden
      message: ha-sidecar may write only its own ConfigMaps. If the driver needs this one, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-snapshots.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-snapshots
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
    - name: snapshots
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: ["snapshot.storage.k8s.io"]
        apiVersions: ["*"]
        operations: ["UPDATE"]
        resources: ["volumesnapshots"]
        scope: "*"
  variables:
    - name: lifted
      expression: "authorizer.group('snapshot.storage.k8s.io').resource('volumesnapshotcontents').subresource('').check('update').allowed()"
    # A creation or deletion changes no field.
    - name: target
      expression: "dyn(request.operation == 'CREATE' ? object : oldObject)"
    - name: result
      expression: "dyn(request.operation == 'DELETE' ? oldObject : object)"
    - name: isStatus
      expression: request.?subResource.orValue('') == 'status'
    - name: ownFields
      expression: >-
        variables.isStatus ? [] : []
    - name: fieldsAfter
      expression: "dyn(variables.isStatus ? variables.result.?status.orValue({}) : variables.result.spec)"
    - name: annotationsAfter
      expression: variables.result.metadata.?annotations.orValue({})
    - name: finalizersAfter
      expression: variables.result.metadata.?finalizers.orValue([])
    - name: labelsAfter
      expression: variables.result.metadata.?labels.orValue({})
    - name: fieldsBefore
      expression: "dyn(variables.isStatus ? variables.target.?status.orValue({}) : variables.target.spec)"
    - name: annotationsBefore
      expression: variables.target.metadata.?annotations.orValue({})
    - name: finalizersBefore
      expression: variables.target.metadata.?finalizers.orValue([])
    - name: labelsBefore
      expression: variables.target.metadata.?labels.orValue({})
  validations:
    - expression: >-
        variables.target.metadata.?ownerReferences.orValue([]) == variables.result.metadata.?ownerReferences.orValue([]) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may not change the owners of a VolumeSnapshot. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.fieldsBefore == variables.fieldsAfter ||
        (variables.fieldsBefore.filter(k, !(k in variables.fieldsAfter)) +
          variables.fieldsAfter.filter(k, !(k in variables.fieldsBefore) || variables.fieldsBefore[k] != variables.fieldsAfter[k])
        ).all(k, k in variables.ownFields || '*' in variables.ownFields) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own fields of a VolumeSnapshot. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.labelsBefore == variables.labelsAfter ||
        (variables.labelsBefore.filter(k, !(k in variables.labelsAfter)) +
          variables.labelsAfter.filter(k, !(k in variables.labelsBefore) || variables.labelsBefore[k] != variables.labelsAfter[k])
        ).all(k, k.matches(r'^((.+\.)?local\.csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own labels of a VolumeSnapshot. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.annotationsBefore == variables.annotationsAfter ||
        (variables.annotationsBefore.filter(k, !(k in variables.annotationsAfter)) +
          variables.annotationsAfter.filter(k, !(k in variables.annotationsBefore) || variables.annotationsBefore[k] != variables.annotationsAfter[k])
        ).all(k, k.matches(r'^((.+\.)?local\.csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own annotations of a VolumeSnapshot. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.finalizersBefore == variables.finalizersAfter ||
        (variables.finalizersBefore.filter(k, !(k in variables.finalizersAfter)) +
          variables.finalizersAfter.filter(k, !(k in variables.finalizersBefore))
        ).all(k, k.matches(r'^(provisioner\.storage\.kubernetes\.io/volumesnapshot-as-source-protection|(.+\.)?local\.csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own finalizers of a VolumeSnapshot. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-volumes.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-volumes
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
    - name: volumes
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: ["CREATE","UPDATE","DELETE"]
        resources: ["persistentvolumes"]
        scope: "*"
  variables:
    - name: lifted
      expression: "authorizer.group('').resource('persistentvolumes').subresource('').check('update').allowed()"
    # A creation or deletion changes no field.
    - name: target
      expression: "dyn(request.operation == 'CREATE' ? object : oldObject)"
    - name: result
      expression: "dyn(request.operation == 'DELETE' ? oldObject : object)"
    - name: isStatus
      expression: request.?subResource.orValue('') == 'status'
    - name: ownFields
      expression: >-
        variables.isStatus ? [] : ["capacity","volumeAttributesClassName"]
    - name: fieldsAfter
      expression: "dyn(variables.isStatus ? variables.result.?status.orValue({}) : variables.result.spec)"
    - name: annotationsAfter
      expression: variables.result.metadata.?annotations.orValue({})
    - name: finalizersAfter
      expression: variables.result.metadata.?finalizers.orValue([])
    - name: labelsAfter
      expression: variables.result.metadata.?labels.orValue({})
    - name: fieldsBefore
      expression: "dyn(variables.isStatus ? variables.target.?status.orValue({}) : variables.target.spec)"
    - name: annotationsBefore
      expression: variables.target.metadata.?annotations.orValue({})
    - name: finalizersBefore
      expression: variables.target.metadata.?finalizers.orValue([])
    - name: labelsBefore
      expression: variables.target.metadata.?labels.orValue({})
  validations:
    - expression: >-
        variables.target.spec.?csi.?driver.orValue('').lowerAscii() == 'local.csi.example.com' ||
        (request.operation != 'CREATE' && variables.annotationsBefore[?'pv.kubernetes.io/provisioned-by'].orValue('').lowerAscii() == 'local.csi.example.com') ||
        (request.operation != 'CREATE' && variables.annotationsBefore[?'pv.kubernetes.io/migrated-to'].orValue('').lowerAscii() == 'local.csi.example.com') ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may not write a PersistentVolume of another driver. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.target.metadata.?ownerReferences.orValue([]) == variables.result.metadata.?ownerReferences.orValue([]) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may not change the owners of a PersistentVolume. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.fieldsBefore == variables.fieldsAfter ||
        (variables.fieldsBefore.filter(k, !(k in variables.fieldsAfter)) +
          variables.fieldsAfter.filter(k, !(k in variables.fieldsBefore) || variables.fieldsBefore[k] != variables.fieldsAfter[k])
        ).all(k, k in variables.ownFields || '*' in variables.ownFields) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own fields of a PersistentVolume. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.labelsBefore == variables.labelsAfter ||
        (variables.labelsBefore.filter(k, !(k in variables.labelsAfter)) +
          variables.labelsAfter.filter(k, !(k in variables.labelsBefore) || variables.labelsBefore[k] != variables.labelsAfter[k])
        ).all(k, k.matches(r'^((.+\.)?local\.csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own labels of a PersistentVolume. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.annotationsBefore == variables.annotationsAfter ||
        (variables.annotationsBefore.filter(k, !(k in variables.annotationsAfter)) +
          variables.annotationsAfter.filter(k, !(k in variables.annotationsBefore) || variables.annotationsBefore[k] != variables.annotationsAfter[k])
        ).all(k, k.matches(r'^(ha-sidecar\.io/claimed|volume\.alpha\.kubernetes\.io/pre-resize-capacity|(.+\.)?local\.csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own annotations of a PersistentVolume. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.finalizersBefore == variables.finalizersAfter ||
        (variables.finalizersBefore.filter(k, !(k in variables.finalizersAfter)) +
          variables.finalizersAfter.filter(k, !(k in variables.finalizersBefore))
        ).all(k, k.matches(r'^(external-attacher/(?i:local-csi-example-com)|external-provisioner\.volume\.kubernetes\.io/finalizer|(.+\.)?local\.csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own finalizers of a PersistentVolume. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-capacity.yaml
# Other drivers may publish their capacity in the same namespace.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-capacity
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-capacity
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-claims.yaml
# An owner that does not exist would get a claim deleted. A claim need not name its driver, so this is for all claims.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-claims
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-claims
  validationActions: [Deny]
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
---
# Source: ha-sidecar/templates/policy-snapshots.yaml
# The provisioner only protects a snapshot while a volume is created from it.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-snapshots
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-snapshots
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-volumes.yaml
# A change of a PersistentVolume's claim and reclaim policy would delete its data.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-volumes
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-node
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-volumes
  validationActions: [Deny]
