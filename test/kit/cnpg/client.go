package cnpg

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	commitEvery  = 100 * time.Millisecond
	connectEvery = 250 * time.Millisecond
	programs     = "/usr/lib/postgresql"
)

// client commits through the ready endpoint of a Service, from outside the nodes. It drops its connection when the
// pod stops being that endpoint, so it measures what an application gets that connects anew.
type client struct {
	postgres.Recorder

	world   *rig.Rig
	service string
	// root has PostgreSQL's programs in this major version.
	root, version string
	cancel        context.CancelFunc
	done          sync.WaitGroup
}

func newClient(world *rig.Rig, service string) (*client, error) {
	root, err := rig.Program("debian")
	if err != nil {
		return nil, err
	}
	versions, err := os.ReadDir(root + programs)
	if len(versions) != 1 {
		return nil, errors.Join(fmt.Errorf("%s has %d versions of PostgreSQL, want one", root, len(versions)), err)
	}
	return &client{world: world, service: service, root: root, version: versions[0].Name()}, nil
}

func (c *client) start(ctx context.Context) {
	ctx, c.cancel = context.WithCancel(ctx)
	c.done.Go(func() { wait.UntilWithContext(ctx, c.commitWhileReady, connectEvery) })
}

func (c *client) stop() {
	c.cancel()
	c.done.Wait()
}

func (c *client) endpoint() (rig.ServiceEndpoint, bool) {
	return c.world.ReadyEndpoint(rig.Namespace, c.service)
}

func (c *client) commitWhileReady(ctx context.Context) {
	endpoint, found := c.endpoint()
	if !found {
		return
	}
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	c.done.Go(func() {
		defer disconnect()
		_ = c.world.Await(ctx, "the endpoint changes", func() bool { // an error ends the connection too
			now, _ := c.endpoint()
			return now != endpoint
		})
	})
	c.CommitUntilError(ctx, c.command(ctx, endpoint, "psql", postgres.PsqlFlags()...), commitEvery, "'"+string(endpoint.Pod)+"'")
}

func (c *client) command(ctx context.Context, to rig.ServiceEndpoint, program string, args ...string) *exec.Cmd {
	cmd := c.world.OnBridge(ctx, c.root, append([]string{path.Join(programs, c.version, "bin", program)}, args...)...)
	cmd.Env = []string{"PGHOST=" + to.Address.String(), "PGUSER=postgres", "PGDATABASE=app", "PGSSLMODE=disable", "PGCONNECT_TIMEOUT=5"}
	return cmd
}

// run runs a program of PostgreSQL on the ready endpoint.
func (c *client) run(ctx context.Context, program string, args ...string) (string, error) {
	endpoint, found := c.endpoint()
	if !found {
		return "", fmt.Errorf("running %s: Service %s has no ready endpoint", program, c.service)
	}
	out, err := run(c.command(ctx, endpoint, program, args...))
	if err != nil {
		return "", fmt.Errorf("running %s on Service %s: %w", program, c.service, err)
	}
	return out, nil
}

func (c *client) query(ctx context.Context, sql string) (string, error) {
	return c.run(ctx, "psql", append(postgres.PsqlFlags(), "--command="+sql)...)
}

// LastCommit is zero before the first commit.
func (db *Database) LastCommit() postgres.Commit {
	if commits := db.client.Commits(); len(commits) > 0 {
		return commits[len(commits)-1]
	}
	return postgres.Commit{}
}

// Verification is what Verify has found.
type Verification struct {
	Acknowledged int
	// Lost is nil if the primary has every acknowledged commit. An asynchronous replica may lack some when it is promoted.
	Lost error
}

// Verify compares the primary with the commits so far. It fails if pg_amcheck finds damage.
func (db *Database) Verify(ctx context.Context) (Verification, error) {
	commits := db.client.Commits()
	rows, err := db.client.query(ctx, "select number from commits")
	if err != nil {
		return Verification{}, err
	}
	stored, err := postgres.ParseNumbers(rows)
	if err != nil {
		return Verification{}, err
	}
	_, err = db.client.run(ctx, "pg_amcheck", "--install-missing", "--heapallindexed", "--parent-check")
	return Verification{Acknowledged: len(commits), Lost: postgres.CheckStored(commits, stored)}, err
}
