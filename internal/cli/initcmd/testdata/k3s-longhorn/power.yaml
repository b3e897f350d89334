# power.yaml: how each node's machine is switched off, from kubectl ha-sidecar init.
# ha-sidecar refuses this file while a value is empty. Keep it out of Git once it has credentials.

devices:
  # No provider ID names these machines, so each node has an entry, and a new node needs one too. The later
  # entries inherit this one's other parameters. docs/setup/power/redfish.md has the least permissions.
  - node: agent-1
    agent: redfish
    parameters: &redfish
      ip: '' # FILL IN: the BMC's host name or IP address, without https://
      username: '' # FILL IN: the name of a user of the BMC
      password: '' # FILL IN: the user's password, in quotes
      # For a private CA, or a factory certificate, also give ca.crt to kubectl ha-sidecar power apply.
      #cacert: /etc/ha-sidecar/power/ca.crt
  - node: agent-2
    agent: redfish
    parameters:
      <<: *redfish
      ip: '' # FILL IN: the BMC's host name or IP address, without https://
  - node: server
    agent: redfish
    parameters:
      <<: *redfish
      ip: '' # FILL IN: the BMC's host name or IP address, without https://
