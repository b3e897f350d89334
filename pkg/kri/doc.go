// Package kri defines the interface between a node agent and a pod runtime. A NodeProvider describes the
// node, a PodProvider runs its pods, and a ReasonCache remembers why containers failed to start.
//
// Package agent runs a node from any pair of providers, such as those of virtualnode.
package kri
