// Package test runs bin/ha-sidecar-agent against vcsim, moto and fakes, in a network namespace that has only loopback.
// Run it with "make suite NAME=agents". The table of cases is in table_test.go.
package test
