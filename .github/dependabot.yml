version: 2
updates:
  # The modules in test/bench/peers are left out: each pins the upstream release that the manual's figures name.
  - package-ecosystem: gomod
    directories: [/, /agents, /localcluster, /test/bench, /tools]
    schedule:
      interval: weekly
    groups:
      # These only build at the same version.
      kubernetes:
        patterns: ["k8s.io/*", "sigs.k8s.io/*"]
      others:
        patterns: ["*"]
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
  - package-ecosystem: docker
    directory: /
    schedule:
      interval: weekly
