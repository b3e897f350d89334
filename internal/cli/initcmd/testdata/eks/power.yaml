# power.yaml: how each node's machine is switched off, from kubectl ha-sidecar init.
# ha-sidecar refuses this file while a value is empty. Keep it out of Git once it has credentials.

devices:
  # This entry is for every node with such a provider ID, also one that joins later. docs/setup/power/aws.md
  # has the least permissions.
  - providerID: "aws:///us-east-1{{zone}}/i-{{id}}"
    agent: aws
    parameters:
      region: us-east-1
      plug: "i-{{id}}"
