package virtualnode

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/process"
)

// startingPeriod replaces periodSeconds during a container's first period, until it is ready: a
// process is up in milliseconds, but never in time for the first probe.
const startingPeriod = 250 * time.Millisecond

// readiness runs the readiness probes of containers.
type readiness struct {
	pods    *podProvider
	changed func(types.UID)

	results sync.Map // whether a running container is ready, by its ID
	ctx     context.Context
	cancel  context.CancelFunc
	probing sync.WaitGroup
}

func (r *readiness) start(ctx context.Context) { r.ctx, r.cancel = context.WithCancel(ctx) }

func (r *readiness) stop() {
	r.cancel()
	r.probing.Wait()
}

// ready reports whether a running container is ready. The first call starts its probe.
func (r *readiness) ready(pod *v1.Pod, rec process.Record) bool {
	c := findContainer(pod, rec.Name)
	if c == nil || c.ReadinessProbe == nil {
		return true
	}
	// A restart of the agent does not make a container unready.
	id := containerID(rec)
	was := slices.ContainsFunc(pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool { return s.ContainerID == id && s.Ready })
	result, probed := r.results.LoadOrStore(id, was)
	if !probed {
		exited := r.pods.runtime.Done(rec.ID())
		r.probing.Go(func() { r.run(pod, c, rec, was, exited) })
	}
	return result.(bool)
}

func (r *readiness) run(pod *v1.Pod, c *v1.Container, rec process.Record, ready bool, exited <-chan struct{}) {
	defer r.results.Delete(containerID(rec))
	probe, clock := c.ReadinessProbe, r.pods.cfg.Clock
	first, period := rec.StartedAt.Add(seconds(probe.InitialDelaySeconds)), seconds(cmp.Or(probe.PeriodSeconds, 10))
	threshold := map[bool]int32{true: probe.FailureThreshold, false: probe.SuccessThreshold}
	var contrary int32 // results in a row that differ from ready
	for wait := first.Sub(clock.Now()); ; {
		select {
		case <-r.ctx.Done():
			return
		case <-exited:
			return
		case <-clock.After(wait):
		}
		err := r.probe(pod, c)
		if contrary++; (err == nil) == ready {
			contrary = 0
		} else if contrary >= threshold[ready] {
			ready, contrary = !ready, 0
			r.results.Store(containerID(rec), ready)
			r.changed(pod.UID)
		}
		if wait = period; err != nil && !ready && clock.Since(first) < period {
			wait = startingPeriod
		} else if err != nil && r.ctx.Err() == nil {
			r.pods.cfg.Recorder.Eventf(pod, v1.EventTypeWarning, "Unhealthy", "Readiness probe of container %s failed: %v", c.Name, err)
		}
	}
}

func seconds(n int32) time.Duration { return time.Duration(n) * time.Second }

func (r *readiness) probe(pod *v1.Pod, c *v1.Container) error {
	probe := c.ReadinessProbe
	ctx, cancel := context.WithTimeout(r.ctx, seconds(cmp.Or(probe.TimeoutSeconds, 1)))
	defer cancel()
	switch {
	case probe.Exec != nil:
		cmd, vars, err := r.pods.execCommand(pod, c, probe.Exec.Command)
		if err != nil {
			return err
		}
		for i, arg := range cmd.Args {
			cmd.Args[i] = expand(arg, vars)
		}
		return r.pods.runtime.Exec(ctx, process.ID{Pod: pod.UID, Name: c.Name}, cmd)
	case probe.HTTPGet != nil:
		return probeHTTP(ctx, c, probe.HTTPGet, r.pods.podIP(pod))
	}
	return errProbeKind
}

var errProbeKind = errors.New("tcpSocket and grpc readiness probes are not supported: use exec or httpGet")

func probeHTTP(ctx context.Context, c *v1.Container, get *v1.HTTPGetAction, podIP string) error {
	port := get.Port.IntVal
	if get.Port.Type == intstr.String {
		i := slices.IndexFunc(c.Ports, func(p v1.ContainerPort) bool { return p.Name == get.Port.StrVal })
		if i < 0 {
			return fmt.Errorf("the container has no port named %s", get.Port.StrVal)
		}
		port = c.Ports[i].ContainerPort
	}
	address := net.JoinHostPort(cmp.Or(get.Host, podIP), strconv.Itoa(int(port)))
	url := fmt.Sprintf("%s://%s/%s", cmp.Or(get.Scheme, v1.URISchemeHTTP), address, strings.TrimPrefix(get.Path, "/"))
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	for _, header := range get.HTTPHeaders {
		request.Header.Add(header.Name, header.Value)
	}
	request.Host = request.Header.Get("Host")
	//nolint:gosec // As the API defines, a probe verifies no certificate.
	transport := http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	_ = response.Body.Close()
	if response.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("GET %s: %s", request.URL, response.Status)
	}
	return nil
}

func findContainer(pod *v1.Pod, name string) *v1.Container {
	for _, list := range [][]v1.Container{pod.Spec.Containers, pod.Spec.InitContainers} {
		if i := slices.IndexFunc(list, func(c v1.Container) bool { return c.Name == name }); i >= 0 {
			return &list[i]
		}
	}
	return nil
}
