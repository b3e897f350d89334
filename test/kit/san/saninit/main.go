// Command saninit is the init of the guest of package san.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/ha-sidecar/ha-sidecar/test/kit/san"
)

func main() {
	if err := san.Serve(context.Background()); err != nil {
		fmt.Fprintf(os.Stderr, "saninit: %v\n", err)
		os.Exit(1)
	}
}
