// Package volume has the types that all other packages share: volume names, health readings and
// verdicts, and the records that a failover stores.
//
// It has only values and pure functions: no client, clock or logger. Interfaces between controllers use
// only types from this package, the Kubernetes API and the CSI spec.
package volume
