# For real kubelets, with the images that `make images` builds.
node:
  kubelet: true

ha-sidecar:
  driver:
    nativeSidecar: true
    image: {repository: localhost/simdriver}
  sidecar:
    image: {repository: localhost/ha-sidecar}
