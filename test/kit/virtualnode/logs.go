package virtualnode

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/process"
)

// followInterval is how often a followed log is checked for more.
const followInterval = 100 * time.Millisecond

// serveLogs answers kubectl logs with the output of one attempt of a container.
func (p *podProvider) serveLogs(w http.ResponseWriter, r *http.Request, pod *v1.Pod, c *v1.Container) error {
	opts, err := logOptions(r.URL.Query())
	if err != nil {
		return err
	}
	records := p.runtime.Records(pod.UID)
	i := slices.IndexFunc(records, func(rec process.Record) bool { return rec.Name == c.Name })
	if i < 0 {
		return fmt.Errorf("container %s is waiting to start", c.Name)
	}
	rec, exited := records[i], p.runtime.Done(records[i].ID())
	log, err := os.Open(p.runtime.LogPath(rec.ID()))
	if err != nil {
		return fmt.Errorf("opening the log: %w", err)
	}
	defer func() { _ = log.Close() }()
	rest, err := logSection(log, rec, opts)
	if err != nil {
		return fmt.Errorf("reading the log of container %s: %w", c.Name, err)
	}
	for follow := opts.Follow && !opts.Previous; sendLog(w, rest) && follow && rest.N > 0; {
		select {
		case <-r.Context().Done():
			return nil
		case <-exited:
			follow = false
		case <-p.cfg.Clock.After(followInterval):
		}
	}
	return nil
}

// sendLog copies the available output, and reports success.
func sendLog(w http.ResponseWriter, log io.Reader) bool {
	_, err := io.Copy(w, log)
	return err == nil && http.NewResponseController(w).Flush() == nil
}

func logOptions(query url.Values) (opts v1.PodLogOptions, err error) {
	if query.Has("sinceSeconds") || query.Has("sinceTime") || query.Get("timestamps") == "true" {
		return opts, errors.New("--since, --since-time and --timestamps are not supported: the virtual node's logs have no times")
	}
	opts.Follow, opts.Previous = query.Get("follow") == "true", query.Get("previous") == "true"
	for name, field := range map[string]**int64{"tailLines": &opts.TailLines, "limitBytes": &opts.LimitBytes} {
		if query.Has(name) {
			n, err := strconv.ParseUint(query.Get(name), 10, 63)
			if err != nil {
				return opts, fmt.Errorf("%s: %w", name, err)
			}
			*field = new(int64(n))
		}
	}
	return opts, nil
}

// logSection returns the part of the log that opts select. That of the latest attempt may grow.
func logSection(log *os.File, rec process.Record, opts v1.PodLogOptions) (*io.LimitedReader, error) {
	start, end := rec.LogStart, int64(math.MaxInt64)
	if opts.Previous {
		if rec.Attempt == 0 {
			return nil, errors.New("the container has no previous attempt")
		}
		start, end = rec.PreviousLogStart, rec.LogStart
	}
	if opts.TailLines != nil {
		content, err := io.ReadAll(io.NewSectionReader(log, start, end-start))
		if err != nil {
			return nil, err
		}
		for n := *opts.TailLines; n > 0 && len(content) > 0; n-- {
			content = content[:bytes.LastIndexByte(content[:len(content)-1], '\n')+1]
		}
		start += int64(len(content))
	}
	return &io.LimitedReader{R: io.NewSectionReader(log, start, end-start), N: ptr.Deref(opts.LimitBytes, math.MaxInt64)}, nil
}
