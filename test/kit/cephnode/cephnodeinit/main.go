// Command cephnodeinit is the init of the guest of package cephnode.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/ha-sidecar/ha-sidecar/test/kit/cephnode"
)

func main() {
	if err := cephnode.Serve(context.Background()); err != nil {
		fmt.Fprintf(os.Stderr, "cephnodeinit: %v\n", err)
		os.Exit(1)
	}
}
