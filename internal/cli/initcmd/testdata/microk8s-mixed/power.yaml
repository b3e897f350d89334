# power.yaml: how each node's machine is switched off, from kubectl ha-sidecar init.
# ha-sidecar refuses this file while a value is empty. Keep it out of Git once it has credentials.

devices:
  # This entry is for every node with such a provider ID, also one that joins later. docs/setup/power/aws.md
  # has the least permissions.
  - providerID: "aws:///eu-central-1{{zone}}/i-{{id}}"
    agent: aws
    parameters:
      region: eu-central-1
      plug: "i-{{id}}"
  # This entry is for every node with such a provider ID, also one that joins later. docs/setup/power/aws.md
  # has the least permissions.
  - providerID: "aws:///us-west-2-{{zone}}/i-{{id}}"
    agent: aws
    parameters:
      region: us-west-2
      plug: "i-{{id}}"
  # This entry is for every node with such a provider ID, also one that joins later.
  # docs/setup/power/hetzner.md has the least permissions.
  - providerID: "hcloud://{{id}}"
    agent: hetzner
    parameters:
      token: '' # FILL IN: an API token of the project, with Read & Write
      plug: "{{id}}"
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
  # This entry is for every node with such a provider ID, also one that joins later.
  # docs/setup/power/proxmox.md has the least permissions.
  - providerID: "proxmox://cluster-2/{{vmid}}"
    agent: proxmox
    parameters:
      ip: '' # FILL IN: hosts of one Proxmox cluster, in quotes and without https://, such as "pve1.example.com,pve2.example.com"
      token: '' # FILL IN: an API token as "USER@REALM!NAME=SECRET"
      plug: "{{vmid}}"
      # For a private CA, or a factory certificate, also give ca.crt to kubectl ha-sidecar power apply.
      #cacert: /etc/ha-sidecar/power/ca.crt
  # This entry is for every node with such a provider ID, also one that joins later.
  # docs/setup/power/proxmox.md has the least permissions. The agent reads every VM that its token sees, and
  # switches none while the host of one is down. So put those VMs under HA.
  - providerID: "proxmox://{{uuid}}"
    agent: proxmox
    parameters:
      ip: '' # FILL IN: hosts of one Proxmox cluster, in quotes and without https://, such as "pve1.example.com,pve2.example.com"
      token: '' # FILL IN: an API token as "USER@REALM!NAME=SECRET"
      plug: "{{uuid}}"
      # For a private CA, or a factory certificate, also give ca.crt to kubectl ha-sidecar power apply.
      #cacert: /etc/ha-sidecar/power/ca.crt
  # No provider ID names these machines, so each node has an entry, and a new node needs one too. The later
  # entries inherit this one's other parameters. docs/setup/power/redfish.md has the least permissions.
  - node: "007"
    agent: redfish
    parameters: &redfish
      ip: '' # FILL IN: the BMC's host name or IP address, without https://
      username: '' # FILL IN: the name of a user of the BMC
      password: '' # FILL IN: the user's password, in quotes
      # For a private CA, or a factory certificate, also give ca.crt to kubectl ha-sidecar power apply.
      #cacert: /etc/ha-sidecar/power/ca.crt
  # No provider ID names these machines, so each node has an entry, and a new node needs one too. The later
  # entries inherit this one's other parameters. docs/setup/power/aws.md has the least permissions.
  - node: aws-no-zone
    agent: aws
    parameters: &aws
      region: us-gov-west-1
      plug: i-0123456789abcdef2
