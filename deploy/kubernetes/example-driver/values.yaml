driver:
  name: sim.csi.ha-sidecar.io
  image: simdriver:dev
  # The simulated storage is a directory that all nodes share.
  storageDir: /var/lib/simdriver

controller:
  replicas: 2

provisioner:
  image: csi-provisioner:dev
  timeout: 60s

attacher:
  image: csi-attacher:dev
  timeout: 120s

kubeletDir: /var/lib/kubelet
