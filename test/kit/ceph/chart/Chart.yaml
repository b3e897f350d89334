apiVersion: v2
name: ceph
description: What Rook, ceph-csi-operator and kubernetes-csi-addons would run, for three real nodes
version: 0.0.0
