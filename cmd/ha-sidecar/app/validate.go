package app

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/pflag"
	logsapi "k8s.io/component-base/logs/api/v1"
)

// flagErrors collects the problems of a command line, so that all are reported at once.
type flagErrors []error

func (e *flagErrors) addIf(invalid bool, format string, args ...any) {
	if invalid {
		*e = append(*e, fmt.Errorf(format, args...))
	}
}

// addFirst adds the first of the problems that a function of package validation has found.
func (e *flagErrors) addFirst(problems []string, format string, args ...any) {
	if len(problems) > 0 {
		*e = append(*e, fmt.Errorf("%s: %s", fmt.Sprintf(format, args...), problems[0]))
	}
}

func positive[T int | time.Duration](errs *flagErrors, flag string, value T) {
	errs.addIf(value <= 0, "--%s=%v: must be positive", flag, value)
}

func notNegative[T int | time.Duration](errs *flagErrors, flag string, value T) {
	errs.addIf(value < 0, "--%s=%v: must not be negative", flag, value)
}

// isUUIDLength reports whether so many digits of a UID make a unique name. -1 stands for all.
func isUUIDLength(n int) bool {
	inRange := 8 <= n && n <= 32
	return inRange || n == -1
}

// CheckArgs returns the error with which the sidecar would refuse a command line, or nil.
func CheckArgs(args []string) error {
	o := NewOptions()
	fs := pflag.NewFlagSet("ha-sidecar", pflag.ContinueOnError)
	fs.SetOutput(io.Discard)
	o.addFlags(fs)

	if err := fs.Parse(args); err != nil {
		return &UsageError{err}
	}
	return o.check()
}

// check returns the error with which the sidecar would refuse these options, or nil. It starts nothing.
func (o *Options) check() error {
	if err := errors.Join(append(o.Validate(), logsapi.Validate(o.Logs, nil, nil).ToAggregate())...); err != nil {
		return &UsageError{err}
	}
	return nil
}

// Validate returns every problem, each with the flag's name and what to do.
func (o *Options) Validate() []error {
	var errs flagErrors
	o.validateControllers(&errs)
	o.validateNodeController(&errs)
	o.validateCluster(&errs)
	o.validateDriver(&errs)
	o.validateLeader(&errs)
	o.validateServer(&errs)
	o.validateUpstream(&errs)

	slices.SortFunc(errs, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	return errs
}

func (o *Options) validateControllers(errs *flagErrors) {
	for _, row := range o.rows() {
		if row.validate != nil {
			row.validate(o, errs)
		}
	}

	enabled, err := o.enabled()
	errs.addIf(err != nil, "%w", err)

	isCentralSidecar := !o.NodeDeployment.Enabled && !o.Cluster.Enabled
	if !o.enforces() || !isCentralSidecar {
		return
	}

	errs.addIf(!o.Leader.Enabled, "--failover-mode=enforce with --leader-election=false: two processes could act at once; leave the election on")
	for _, needed := range []string{controllerHealth, controllerFailover, controllerAttacher} {
		errs.addIf(!slices.Contains(enabled, needed), "--failover-mode=enforce needs the %s controller: add it to --controllers", needed)
	}
}

func (o *Options) validateDriver(errs *flagErrors) {
	errs.addIf(o.CSIAddress == "", "--csi-address is empty: give the path of the driver's socket")
	validSocket(errs, "csi-address", o.CSIAddress)
	positive(errs, "timeout", o.Timeout)
	positive(errs, "worker-threads", o.WorkerThreads)
	positive(errs, "retry-interval-start", o.RetryIntervalStart)
	positive(errs, "drain-timeout", o.DrainTimeout)
	positive(errs, "csi-connect-timeout", o.CSIConnectTimeout)
	positive(errs, "csi-max-receive-bytes", o.CSIMaxReceiveBytes)
	errs.addIf(o.RetryIntervalMax < o.RetryIntervalStart,
		"--retry-interval-max=%v: must not be shorter than --retry-interval-start=%v", o.RetryIntervalMax, o.RetryIntervalStart)

	for flag, fsType := range map[string]string{
		"default-fstype": o.Attacher.DefaultFSType, "attacher-default-fstype": o.Attacher.OwnFSType, "provisioner-default-fstype": o.Provisioner.DefaultFSType,
	} {
		errs.addIf(strings.ContainsFunc(fsType, unicode.IsSpace), "--%s=%q: remove the whitespace; each flag must be an argument of its own", flag, fsType)
	}
	n := o.Attacher.MaxEntries
	errs.addIf(n < 0 || n > math.MaxInt32, "--max-entries=%d: must be between 0 and %d", n, math.MaxInt32)
}

func validSocket(errs *flagErrors, flag, address string) {
	problem := socketProblem(address)
	errs.addIf(problem != "", "--%s=%s: %s", flag, address, problem)
}

func socketProblem(address string) string {
	switch path, isURL := strings.CutPrefix(address, "unix://"); {
	case !isURL && strings.HasPrefix(address, "unix:"):
		return "use /path or unix:///path"
	case !isURL && strings.Contains(address, "://"):
		return "only unix sockets are supported"
	case address != "" && !filepath.IsAbs(path):
		return "must be an absolute path"
	default:
		return ""
	}
}

// validateOverrides checks one controller's callOptions.
func (o *Options) validateOverrides(errs *flagErrors, controller string, c callOptions) {
	notNegative(errs, controller+"-timeout", c.Timeout)
	notNegative(errs, controller+"-worker-threads", c.WorkerThreads)
	notNegative(errs, controller+"-retry-interval-start", c.RetryIntervalStart)
	notNegative(errs, controller+"-retry-interval-max", c.RetryIntervalMax)

	c = c.inherit(o.calls())
	errs.addIf(c.RetryIntervalMax < c.RetryIntervalStart && o.RetryIntervalMax >= o.RetryIntervalStart,
		"--%s-retry-interval-max=%v: must not be shorter than --%s-retry-interval-start=%v; an unset flag inherits the common one",
		controller, c.RetryIntervalMax, controller, c.RetryIntervalStart)
}

// plainPath excludes the wildcards and methods of http.ServeMux patterns.
var plainPath = regexp.MustCompile(`^/[A-Za-z0-9/_.-]*$`)

func (o *Options) validateServer(errs *flagErrors) {
	errs.addIf(o.KubeAPIQPS < 0, "--kube-api-qps=%v: must not be negative; for no limit, omit it and --kube-api-burst", o.KubeAPIQPS)
	errs.addIf(o.KubeAPIBurst < 0, "--kube-api-burst=%d: must not be negative; for no limit, omit it and --kube-api-qps", o.KubeAPIBurst)

	reserved := append([]string{"/healthz", "/healthz/leader-election", "/livez", "/readyz", "/debug/"}, debugPaths()...)
	taken := slices.Contains(reserved, o.MetricsPath) || strings.HasPrefix(o.MetricsPath, pprofPath)
	errs.addIf(!plainPath.MatchString(o.MetricsPath) || taken,
		"--metrics-path=%s: must be a plain path such as /metrics, and none of %s", o.MetricsPath, strings.Join(reserved, ", "))

	if o.endpoint() == "" {
		errs.addIf(o.Profiles, "--enable-pprof needs --http-endpoint, which serves the profiles")
		return
	}
	_, port, err := net.SplitHostPort(o.endpoint())
	if err == nil {
		_, err = strconv.ParseUint(port, 10, 16)
	}
	errs.addIf(err != nil, "--http-endpoint=%s: give :port or host:port, with a numeric port", o.endpoint())
}
