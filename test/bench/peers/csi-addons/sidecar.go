//go:build tools

package main

// make suite NAME=ceph builds the whole upstream sidecar. This import keeps go mod tidy from dropping its dependencies.
import _ "github.com/csi-addons/kubernetes-csi-addons/sidecar"
