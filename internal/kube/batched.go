package kube

import (
	"bufio"
	"context"
	"io"
	"net"
	"time"

	"k8s.io/client-go/util/flowcontrol"
)

const (
	// A connection that has data more often than readsPerSecond is read in batches. readsBurst is
	// for its handshake.
	readsPerSecond, readsBurst = 2, 100
	// batchBytes is less than the kernel buffers, so that a full batch shows a backlog.
	batchBytes = 32 << 10
)

// dialBatched makes connections for the Leases of nodes. 5,000 nodes renew 500 a second, and
// waking up for each costs more than handling it. A renewal is seen up to 500 ms later.
func dialBatched(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: 30 * time.Second}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return batchedConn{conn, batched(conn)}, nil
}

type batchedConn struct {
	net.Conn
	reader io.Reader
}

func (c batchedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }

func batched(r io.Reader) io.Reader {
	return bufio.NewReaderSize(&pacedReader{Reader: r, limit: flowcontrol.NewTokenBucketRateLimiter(readsPerSecond, readsBurst)}, batchBytes)
}

// pacedReader waits before a read, unless the last one has left a backlog.
type pacedReader struct {
	io.Reader
	limit   flowcontrol.RateLimiter
	backlog bool
}

func (r *pacedReader) Read(p []byte) (int, error) {
	if !r.backlog {
		r.limit.Accept()
	}
	n, err := r.Reader.Read(p)
	r.backlog = n >= batchBytes
	return n, err
}
