package rig

import (
	"bytes"
	"io"
	"net"
	"sync"
	"time"
)

// chunksInFlight is how many reads a delayedConn holds before the sender has to wait, as it would for TCP's window.
const chunksInFlight = 1024

// delayedConn is a connection whose incoming data can be read only some time after it has arrived. It goes on
// receiving meanwhile, so the delay does not lower the throughput.
type delayedConn struct {
	net.Conn
	delivered *io.PipeReader
}

// chunk is the data of one read, and the time at which it may be passed on.
type chunk struct {
	data []byte
	due  time.Time
}

// newDelayedConn delays what conn receives. Data that arrives before established counts as if it had arrived then.
// The goroutines that it adds to wg end after Close.
func newDelayedConn(conn net.Conn, delay time.Duration, established time.Time, wg *sync.WaitGroup) net.Conn {
	inFlight := make(chan chunk, chunksInFlight)
	reader, writer := io.Pipe()

	wg.Go(func() { receiveChunks(conn, delay, established, inFlight) })
	wg.Go(func() { deliverChunks(inFlight, writer) })
	return &delayedConn{Conn: conn, delivered: reader}
}

// receiveChunks reads from conn until it ends. The last chunk may be empty, so that the end is delayed too.
func receiveChunks(conn net.Conn, delay time.Duration, established time.Time, inFlight chan<- chunk) {
	defer close(inFlight)

	buffer := make([]byte, 32<<10)
	for {
		n, err := conn.Read(buffer)

		wait := delay + max(0, time.Until(established))
		inFlight <- chunk{data: bytes.Clone(buffer[:n]), due: time.Now().Add(wait)}
		if err != nil {
			return
		}
	}
}

// deliverChunks writes each chunk when it is due.
func deliverChunks(inFlight <-chan chunk, to *io.PipeWriter) {
	for c := range inFlight {
		<-time.After(time.Until(c.due))

		// A write fails only after Close. The loop must go on then, or receiveChunks could block for good.
		if len(c.data) > 0 {
			_, _ = to.Write(c.data)
		}
	}
	_ = to.Close()
}

func (c *delayedConn) Read(p []byte) (int, error) { return c.delivered.Read(p) }

func (c *delayedConn) Close() error {
	_ = c.delivered.Close()
	return c.Conn.Close()
}
