// Package power reads the power file, and calls the devices in it. It knows how to switch a machine, but not whether to:
// that is up to internal/controller/powerfence.
//
// The power file gives each node its devices (file.go, devices.go). A method is one way to switch a machine: one device,
// or all its outlets (method.go). Each call runs an agent (agent.go), which is built in (builtin.go), or has the contract
// of ClusterLabs' fence agents (contract.go). logins.go keeps a wrong password from locking an account.
package power
