package main

import (
	"context"
	"flag"
	"fmt"
	"os"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	coordinationinformers "k8s.io/client-go/informers/coordination/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

// floorCommand makes this program a bare informer of the nodes' Leases. No upstream sidecar watches those, so it is
// the least that noticing a dead node can cost.
const floorCommand = "watch-leases"

// floorFactor is the aim for ha-sidecar's CPU at rest, as a multiple of the floor's.
const floorFactor = 1.5

func floorProgram() (program, error) {
	path, err := os.Executable()
	return program{name: "lease-informer", title: "a bare Lease informer", path: path, command: floorCommand, caches: []string{"Lease"}}, err
}

func watchLeases(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet(floorCommand, flag.ContinueOnError)
	kubeconfig := flags.String("kubeconfig", "", "path of the kubeconfig")
	flags.String("http-endpoint", "", "ignored")
	if err := flags.Parse(args); err != nil {
		return err
	}
	config, err := clientcmd.BuildConfigFromFlags("", *kubeconfig)
	if err != nil {
		return err
	}
	config.ContentType = runtime.ContentTypeProtobuf
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	informer := coordinationinformers.NewLeaseInformer(client, v1.NamespaceNodeLease, 0, nil)
	go informer.RunWithContext(ctx)
	if cache.WaitForCacheSync(ctx.Done(), informer.HasSynced) {
		fmt.Println("Caches populated: v1.Lease")
	}
	<-ctx.Done()
	return nil
}
