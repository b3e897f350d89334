# power.yaml: how each node's machine is switched off, from kubectl ha-sidecar init.
# ha-sidecar refuses this file while a value is empty. Keep it out of Git once it has credentials.

devices:
  # This entry is for every node with such a provider ID, also one that joins later.
  # docs/setup/power/vsphere.md has the least permissions.
  - providerID: "vsphere://{{uuid}}"
    agent: vsphere
    parameters:
      ip: '' # FILL IN: the vCenter's host name or IP address, without https://
      username: '' # FILL IN: a user such as fence@vsphere.local
      password: '' # FILL IN: the user's password, in quotes
      plug: "{{uuid}}"
      # For a private CA, or a factory certificate, also give ca.crt to kubectl ha-sidecar power apply.
      #cacert: /etc/ha-sidecar/power/ca.crt
