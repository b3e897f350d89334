package model

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/powerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The product's times, stated again so that a change of one fails a test.
const (
	reloadInterval     = 10 * time.Second
	statusInterval     = time.Hour
	offProvesFor       = 5 * time.Second
	detachTimeout      = 2 * time.Minute
	emptiedWithin      = 5 * time.Minute
	bootReportedWithin = 30 * time.Second
	bootTimeout        = 20 * time.Minute
)

// clusterLease gets the events about the power file.
const clusterLease = "ha-sidecar-" + volume.ClusterName

func isOutOfService(taint v1.Taint) bool { return taint.Key == v1.TaintNodeOutOfService }

func hasOutOfService(node *v1.Node) bool {
	return slices.ContainsFunc(node.Spec.Taints, isOutOfService)
}

func hasPowerTaint(node *v1.Node) bool {
	return slices.ContainsFunc(node.Spec.Taints, nodestate.IsFenceTaint)
}

func isBeingFenced(node *v1.Node) bool {
	return hasPowerTaint(node) || node.Annotations[powerfence.AnnotationRecord] != ""
}
