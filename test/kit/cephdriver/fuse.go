package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/mounts"
)

// closeTimeout is how long an unmounted client gets to close its session. A blocked one may try forever.
const closeTimeout = 5 * time.Second

// fuseClients are the Ceph clients that stand in for the kernel's.
type fuseClients struct{ byPath sync.Map }

type fuseClient struct {
	kill  context.CancelFunc
	ended chan struct{}
}

// start runs a program with the path as its last argument, and waits until it has mounted there.
func (all *fuseClients) start(ctx context.Context, u user, path, program string, args ...string) error {
	life, kill := context.WithCancel(context.WithoutCancel(ctx))
	client := fuseClient{kill, make(chan struct{})}
	all.byPath.Store(path, client)
	cmd := u.command(life, program, append(args, path)...)
	cmd.Stderr = os.Stderr
	var exit error
	go func() {
		defer kill()
		exit = cmd.Run()
		close(client.ended)
	}()
	for {
		select {
		case <-client.ended:
			return errors.Join(fmt.Errorf("%s has ended", program), exit, all.stop(path))
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("waiting for %s: %w", program, ctx.Err()), all.stop(path))
		case <-time.After(100 * time.Millisecond):
		}
		if _, mounted, err := mounts.At(path); err != nil || mounted {
			return err
		}
	}
}

// stop unmounts, and returns when the client has ended.
func (all *fuseClients) stop(path string) error {
	if err := mounts.Unmount(path); err != nil {
		return err
	}
	if found, ok := all.byPath.LoadAndDelete(path); ok {
		client := found.(fuseClient)
		time.AfterFunc(closeTimeout, client.kill)
		<-client.ended
	}
	return nil
}
