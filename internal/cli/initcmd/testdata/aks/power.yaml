# power.yaml: how each node's machine is switched off, from kubectl ha-sidecar init.
# ha-sidecar refuses this file while a value is empty. Keep it out of Git once it has credentials.

# No node was found that a built-in agent can switch. docs/setup/power-fence.md has the other agents.
devices: []
