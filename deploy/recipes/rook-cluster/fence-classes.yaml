# With these, csi-addons publishes the addresses at which Ceph sees the nodes. See docs/setup/ceph.md.
---
apiVersion: csiaddons.openshift.io/v1alpha1
kind: NetworkFenceClass
metadata: {name: rook-ceph-rbd}
spec:
  provisioner: rook-ceph.rbd.csi.ceph.com
  parameters:
    clusterID: rook-ceph
    csiaddons.openshift.io/networkfence-secret-name: rook-csi-rbd-provisioner
    csiaddons.openshift.io/networkfence-secret-namespace: rook-ceph
---
apiVersion: csiaddons.openshift.io/v1alpha1
kind: NetworkFenceClass
metadata: {name: rook-ceph-cephfs}
spec:
  provisioner: rook-ceph.cephfs.csi.ceph.com
  parameters:
    clusterID: rook-ceph
    csiaddons.openshift.io/networkfence-secret-name: rook-csi-cephfs-provisioner
    csiaddons.openshift.io/networkfence-secret-namespace: rook-ceph
