// Command kube-proxy is Kubernetes' kube-proxy. It is a binary of its own, because only real nodes need it.
package main

import (
	"os"

	"k8s.io/component-base/cli"
	"k8s.io/kubernetes/cmd/kube-proxy/app"
)

func main() { os.Exit(cli.Run(app.NewProxyCommand())) }
