// Package powerproof has the evidence that a method of the power file switches the machine of its own node. A method that
// switches another machine would free the volumes of a node that still writes them.
//
// There are two kinds of evidence: the stored result of ha-sidecar power test (results.go), and a built-in agent that
// names the machine which the Node reports (compare.go). The leader and the test share both.
package powerproof
