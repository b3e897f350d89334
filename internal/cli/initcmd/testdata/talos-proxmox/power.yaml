# power.yaml: how each node's machine is switched off, from kubectl ha-sidecar init.
# ha-sidecar refuses this file while a value is empty. Keep it out of Git once it has credentials.

devices:
  # This entry is for every node with such a provider ID, also one that joins later.
  # docs/setup/power/proxmox.md has the least permissions.
  - providerID: "proxmox://cluster-1/{{vmid}}"
    agent: proxmox
    parameters:
      ip: '' # FILL IN: hosts of one Proxmox cluster, in quotes and without https://, such as "pve1.example.com,pve2.example.com"
      token: '' # FILL IN: an API token as "USER@REALM!NAME=SECRET"
      plug: "{{vmid}}"
      # For a private CA, or a factory certificate, also give ca.crt to kubectl ha-sidecar power apply.
      #cacert: /etc/ha-sidecar/power/ca.crt
