// Package capacity publishes a driver's free capacity for the scheduler. It maintains one CSIStorageCapacity
// object for each item, which is a pair of topology segment and StorageClass.
//
// When a class or segment appears (handlers.go), plan.go computes the desired items and queues the new ones.
// Items are compared by value, so a slow or failing driver cannot grow the queue beyond their number.
// reconcile.go finds the item's objects in store.go and calls GetCapacity, and write.go creates or patches the
// object. queue.go schedules the next poll. If the API server refuses a request, access.go backs off that verb
// and events.go reports it.
//
// Unknown state causes no write: an object stays unchanged while GetCapacity fails or the nodes cannot be
// read. A capacity of zero is known, and is published. Obsolete objects and younger duplicates are deleted,
// but only if they have our labels and have not changed since they were read.
package capacity
