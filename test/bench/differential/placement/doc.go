// Package placement tests internal/plan/placement against the default scheduler on every node
// of random clusters. It runs PreFilter and Filter of Kubernetes' own default profile.
//
// Our side gets the objects in their cached form. The clusters avoid the intended differences
// of docs/adr/0020; see boundless and declared.
//
// More clusters, and the same ones again:
//
//	go test ./differential/placement -rapid.checks=100000 -rapid.seed=1
package placement
