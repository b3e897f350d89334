// Command ha-sidecar-agent has the built-in fence agents. See docs/reference/agents.md.
//
// The factory certificates of some BMCs have a negative serial number.
//
//go:debug x509negativeserial=1
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/ha-sidecar/ha-sidecar/agents/internal/agent"
	"github.com/ha-sidecar/ha-sidecar/agents/internal/aws"
	"github.com/ha-sidecar/ha-sidecar/agents/internal/hetzner"
	"github.com/ha-sidecar/ha-sidecar/agents/internal/proxmox"
	"github.com/ha-sidecar/ha-sidecar/agents/internal/redfish"
	"github.com/ha-sidecar/ha-sidecar/agents/internal/vsphere"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

var openers = map[string]agent.Opener{
	agentspec.Redfish: redfish.Open,
	agentspec.Proxmox: proxmox.Open,
	agentspec.VSphere: vsphere.Open,
	agentspec.Hetzner: hetzner.Open,
	agentspec.AWS:     aws.Open,
}

func main() {
	log.SetOutput(io.Discard) // what a library logs is not redacted

	platform, known := agentspec.Lookup(strings.Join(os.Args[1:], " "))
	if !known {
		fmt.Fprintf(os.Stderr, "Usage: %s %s\nThe standard input has lines of NAME=VALUE: the parameters, and action=status, identify, off or on.\n",
			agentspec.Program, strings.Join(agentspec.Names(), "|"))
		os.Exit(agentspec.ExitFailed)
	}
	input, err := io.ReadAll(os.Stdin)
	if err != nil {
		fmt.Fprintln(os.Stderr, "error: reading the parameters:", err)
		os.Exit(agentspec.ExitFailed)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := agent.Run(ctx, platform, openers[platform.Name], string(input), os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}
