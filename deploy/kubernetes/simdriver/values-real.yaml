# For real kubelets, with the images that `make images` builds.
node:
  kubelet: true

ha-sidecar:
  driver:
    nativeSidecar: true
    image: {repository: localhost/simdriver}
    # The controller plugin copies and deletes files of any user.
    securityContext:
      capabilities: {add: [CHOWN, DAC_OVERRIDE, FOWNER, FSETID]}
  sidecar:
    image: {repository: localhost/ha-sidecar}
