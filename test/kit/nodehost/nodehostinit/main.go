// Command nodehostinit is the init of the guest of package nodehost.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/ha-sidecar/ha-sidecar/test/kit/nodehost"
)

func main() {
	if err := nodehost.Init(context.Background(), os.Args[1:]); err != nil {
		fmt.Fprintf(os.Stderr, "nodehostinit: %v\n", err)
		os.Exit(1)
	}
}
