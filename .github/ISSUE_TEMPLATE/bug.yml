name: Bug report
description: ha-sidecar did something wrong, or did nothing when it should have acted.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        If a pod is down now, first follow [In an outage](https://github.com/ha-sidecar/ha-sidecar/blob/main/docs/operate/outage.md).
        Report a vulnerability privately, on the Security tab. Remove names and addresses that you do not want to publish.
  - type: textarea
    id: what
    attributes:
      label: What happened, and what did you expect?
      description: Say what failed and when, and whether any data was lost.
    validations:
      required: true
  - type: textarea
    id: status
    attributes:
      label: Output of kubectl ha-sidecar status -A
      render: text
    validations:
      required: true
  - type: input
    id: driver
    attributes:
      label: CSI driver, its version, and the storage behind it
    validations:
      required: true
  - type: dropdown
    id: installation
    attributes:
      label: How does ha-sidecar run?
      options: [Once for the cluster, As a sidecar from inject, As a sidecar in a chart, As a library]
    validations:
      required: true
  - type: input
    id: versions
    attributes:
      label: Versions of ha-sidecar and Kubernetes, and the distribution
    validations:
      required: true
  - type: textarea
    id: log
    attributes:
      label: The leader's log around that time
      render: text
