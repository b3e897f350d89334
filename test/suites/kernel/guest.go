package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/test/kit/guestos"
)

// guest is the machine on which the cases run: a node and its storage system in one.
type guest struct {
	api *apiServer
	// nfsdcld records the NFS server's clients.
	nfsdcld *exec.Cmd
	// addresses and exports count those that were given out.
	addresses int
	exports   atomic.Int32
	// monitors are those that several cases share.
	monitors map[monitorKind]*monitor
}

// runGuest is the guest's init. Its end panics the kernel, and that ends QEMU.
func runGuest(ctx context.Context) error {
	s := &guestos.Script{Ctx: ctx, Name: "boot"}
	cases, err := selectCases(s.Read(filterPath))
	s.Check(err)
	if s.Boot(); s.Err != nil {
		return s.Err
	}
	s.Mkdir(kubeletDir + "/pods")
	startFirewall(s)
	s.StartInitiator(multipathConf, diskRule)
	g := &guest{monitors: map[monitorKind]*monitor{}}
	g.startNFS(s)
	g.api, err = serveAPI(ctx)
	if err := errors.Join(s.Err, err); err != nil {
		return err
	}
	observed := map[string]observation{}
	for _, r := range []round{withoutDriver, serverAway, serverStops, serverRestarts, together} {
		var trials []*trial
		for _, c := range cases {
			if c.round == r {
				trials = append(trials, g.prepare(ctx, c))
			}
		}
		runTogether(trials)
		for _, t := range trials {
			observed[t.Name] = t.observed
		}
		if g.stopClusterMonitor(s); s.Err != nil {
			return s.Err
		}
	}
	return sendToHost(observed)
}

// runTogether lets the trials wait out their timeouts at the same time.
func runTogether(trials []*trial) {
	var wg sync.WaitGroup
	for i, t := range trials {
		// The monitors first check the healthy volumes twice. The faults then hit them in different phases.
		wg.Go(func() { t.run(25*time.Second + time.Duration(i)*300*time.Millisecond) })
	}
	wg.Wait()
}

func sendToHost(observed map[string]observation) error {
	port, err := os.OpenFile("/dev/ttyS1", os.O_WRONLY|unix.O_NOCTTY, 0)
	if err != nil {
		return fmt.Errorf("opening the port to the host: %w", err)
	}
	encoder := json.NewEncoder(port)
	encoder.SetIndent("", " ")
	// Closing waits until all is sent. The reset does not wait for devices, some of which hang.
	if err := errors.Join(encoder.Encode(observed), port.Close(), os.WriteFile("/proc/sysrq-trigger", []byte("b"), 0)); err != nil {
		return fmt.Errorf("sending the results: %w", err)
	}
	return nil
}

// startFirewall lets a path be cut. Each path to the storage has an address of its own on loopback, whose
// packets are then dropped.
func startFirewall(s *guestos.Script) {
	s.Write("/etc/nftables.conf", `table ip storage {
		set cut { type ipv4_addr; }
		chain input { type filter hook input priority 0; ip daddr @cut drop; ip saddr @cut drop; }
	}
	`)
	s.Exec("nft -f /etc/nftables.conf")
}

// newPath gives the volume one more address.
func (t *trial) newPath() string {
	t.guest.addresses++
	address := fmt.Sprintf("127.1.%d.%d", t.guest.addresses/250, t.guest.addresses%250+1)
	t.paths = append(t.paths, address)
	return address
}

func cut(t *trial) { t.Exec("nft add element ip storage cut { %s }", strings.Join(t.paths, ",")) }
func restore(t *trial) {
	t.Exec("nft delete element ip storage cut { %s }", strings.Join(t.paths, ","))
}

// cutPath cuts one path of several for good.
func cutPath(i int) step {
	return func(t *trial) { t.Exec("nft add element ip storage cut { %s }", t.paths[i]) }
}

// outage cuts all paths for so many seconds.
func outage(seconds int) step { return steps(cut, at(seconds), restore) }
