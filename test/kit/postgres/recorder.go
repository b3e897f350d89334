package postgres

import (
	"bufio"
	"context"
	"fmt"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

const (
	// CreateTable is the SQL that creates what a Recorder writes to.
	CreateTable = "create table commits (number bigint primary key, pod text, load text); create index on commits (left(load, 32))"
	// PostgreSQL sends the result of a single statement only after it has committed it.
	insert = "insert into commits values (%d, %s, repeat(md5(random()::text), 16)) returning pod;\n"
)

// PsqlFlags make psql print nothing but results, and exit at the first error.
func PsqlFlags() []string {
	return []string{"--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1"}
}

// Recorder numbers the commits of any number of connections, and remembers those that were acknowledged.
type Recorder struct {
	last atomic.Int64

	mu      sync.Mutex
	commits []Commit
}

// CommitUntilError starts psql, which must have PsqlFlags. podUID is an SQL expression.
// It returns no error, because the faults under test are meant to end the connection.
func (r *Recorder) CommitUntilError(ctx context.Context, psql *exec.Cmd, every time.Duration, podUID string) {
	input, inputErr := psql.StdinPipe()
	output, outputErr := psql.StdoutPipe()
	if inputErr != nil || outputErr != nil || psql.Start() != nil {
		return
	}
	defer func() { _, _ = input.Close(), psql.Wait() }()
	// psql may hang on a frozen server.
	defer context.AfterFunc(ctx, func() { _ = output.Close() })()
	results := bufio.NewScanner(output)
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for range ticker.C {
		commit := Commit{Number: r.last.Add(1), Sent: time.Now()}
		if _, err := fmt.Fprintf(input, insert, commit.Number, podUID); err != nil || !results.Scan() {
			return
		}
		commit.Pod, commit.Acknowledged = types.UID(results.Text()), time.Now()
		r.mu.Lock()
		r.commits = append(r.commits, commit)
		r.mu.Unlock()
	}
}

// Commits returns the commits so far, in the order of their acknowledgement.
func (r *Recorder) Commits() []Commit {
	r.mu.Lock()
	defer r.mu.Unlock()
	// Earlier commits never change, so callers can share them.
	return slices.Clip(r.commits)
}
