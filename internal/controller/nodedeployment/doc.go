// Package nodedeployment divides a driver's claims among provisioners that run on each node
// (--node-deployment). They coordinate only through the claim, which belongs to the node in its annotation
// volume.kubernetes.io/selected-node.
//
// With WaitForFirstConsumer the scheduler sets the annotation. With immediate binding the nodes compete
// (decide in sharer.go): each waits a random time (backoff.go), checks its driver's capacity, and writes its
// name if the claim is unchanged (acquire in sharer.go). The API server accepts only one such write. If the
// winner turns out to lack capacity, the annotation is removed and the nodes compete again.
package nodedeployment
