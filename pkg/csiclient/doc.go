// Package csiclient is the client of a CSI driver's socket. It adds three things to a plain gRPC stub.
//
// Sessions: a session dials once, and ends with its connection (session.go). Nothing is sent on a new
// session until the driver has passed Probe and reported its name and capabilities (connect.go,
// handshake.go). So a call never reaches another driver that has replaced the socket.
//
// Outcomes: every call has a deadline, and fails with a *CallError without secrets (intercept.go). Its
// volume.Outcome is final, retry or uncertain, by the table in outcome.go.
//
// Health: Sweep supports both the health calls of CSI 1.13 (health_v113.go) and the VolumeCondition of
// CSI 1.3 to 1.12, which CSI 1.13 decodes as an unknown field (health_legacy.go).
package csiclient
