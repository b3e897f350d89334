package model

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/rest"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/confirmoff"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// This file has the obedient user. She runs each Command and each Next of status as soon as it shows, and repairs nothing.

// She reads status each watchesEvery. Each answer costs a survey, so she reads it only each glancesEvery once nothing
// has changed for calmAfter, and each outage has its remedy.
const (
	watchesEvery = 5 * time.Second
	glancesEvery = 30 * time.Second
	calmAfter    = time.Minute
)

// pastingUser is the obedient user. The world's lock guards her fields.
type pastingUser struct {
	*world
	totals map[string]int
	// cordoned has the nodes that were not cordoned until a command told her to.
	cordoned sets.Set[string]
	// confirmations has the machines that she has confirmed off, or is confirming, and has yet to start.
	confirmations map[*machine]*confirmation
	// staysOff reports whether the history keeps a machine off, so that she cannot start it.
	staysOff func(*machine) bool
	// stepsSeen has each Next so far that she cannot carry out.
	stepsSeen sets.Set[string]
	// hasActed is true once she has run a command.
	hasActed bool
	// notRunning has the workloads that did not run a second ago, and changedAt is when anything last gave her cause to watch.
	notRunning []string
	changedAt  time.Time
}

// confirmation is one run of confirm-off.
type confirmation struct {
	ended bool
	// awaited has the pods that must leave before she starts the machine. A command that has refused leaves it empty.
	awaited []string
}

func newPastingUser(w *world, totals map[string]int) *pastingUser {
	return &pastingUser{
		world: w, totals: totals, cordoned: sets.New[string](), stepsSeen: sets.New[string](),
		confirmations: map[*machine]*confirmation{}, staysOff: func(*machine) bool { return false },
	}
}

// attend must run each second, without the world's lock.
func (u *pastingUser) attend() {
	u.do(u.startMachines)

	var asks bool
	u.do(func() { asks = u.wantsToRead() && u.leader != nil && !u.leader.dead && !u.apiDown })
	if !asks {
		return
	}

	reports := []status.Report{u.status()}
	next := statuscmd.NextStep(reports)
	s, _ := statuscmd.Summarize(reports)

	u.do(func() {
		if slices.ContainsFunc(s.Down, func(o status.Outage) bool { return !o.Blocked }) {
			u.changedAt = time.Now()
		}

		// The plugin prints no next step while a pod is down.
		if len(s.Down) == 0 && next.Command != "" {
			u.takeStep(next)
		}

		// It prints a command once, however many pods have it.
		pasted := sets.New("")
		for _, o := range s.Down {
			if !pasted.Has(o.Command) {
				pasted.Insert(o.Command)
				u.follow(o)
			}
		}
	})
}

// wantsToRead reports whether she asks for status in this second.
func (u *pastingUser) wantsToRead() bool {
	var notRunning []string
	for _, template := range u.allWorkloads() {
		if !u.runsWell(template.Name) {
			notRunning = append(notRunning, template.Name)
		}
	}

	if !slices.Equal(notRunning, u.notRunning) {
		u.notRunning, u.changedAt = notRunning, time.Now()
	}
	return u.isDue(glancesEvery) || u.isDue(watchesEvery) && time.Since(u.changedAt) < calmAfter
}

func (u *pastingUser) noteCommand(name string) {
	u.totals["command/"+name]++
	u.hasActed, u.changedAt = true, time.Now()
}

// follow runs the command of an outage.
func (u *pastingUser) follow(o status.Outage) {
	m := confirmOffCommand.FindStringSubmatch(o.Command)
	if m != nil && u.confirmations[u.machine(m[1])] != nil {
		return
	}

	u.logf("THE USER follows %s", describeOutages(o))
	u.totals["reason/"+o.Reason]++
	if m != nil {
		u.confirmOff(u.machine(m[1]), o.Remedy)
	} else {
		u.paste(o.Command)
	}
}

// paste runs a line as a shell does: a command that fails ends it.
func (u *pastingUser) paste(line string) {
	for part := range strings.SplitSeq(line, " && ") {
		command, args := parseCommand(part)
		if command == nil {
			u.violated("the user does not know the command %q", part)
			return
		}

		if node := u.nodes[args[0]]; command.name == "cordon" && node != nil && !node.Spec.Unschedulable {
			u.cordoned.Insert(node.Name)
		}

		u.noteCommand(command.name)
		if !command.run(u.world, args) {
			u.totals["failed/"+command.name]++
			return
		}
	}
}

// stepsBeyondTheModel need real kubelets or the user's own files, or only ask her to wait.
var stepsBeyondTheModel = map[string]string{
	statuscmd.AskAgain:              "askAgain",
	"kubectl ha-sidecar fence test": "fenceTest",
	"kubectl ha-sidecar power test": "powerTest",
	"kubectl ha-sidecar init":       "init",
	"kubectl ha-sidecar drill":      "drill",
}

// takeStep carries out a Next, if the model can.
func (u *pastingUser) takeStep(next status.Next) {
	const overrideBudgets = "failover.overridePDB=true"
	if strings.Contains(next.Why+next.Command, overrideBudgets) {
		u.logf("THE USER sets %s", overrideBudgets)
		u.noteCommand("overrideBudgets")
		u.flags = append(slices.Clone(u.flags), "--override-pdb")
		u.kill(restartDelay)
		return
	}

	for prefix, name := range stepsBeyondTheModel {
		if !strings.HasPrefix(next.Command, prefix) {
			continue
		}

		if !u.stepsSeen.Has(name) {
			u.stepsSeen.Insert(name)
			u.totals["nextNotTaken/"+name]++
		}
		return
	}

	u.logf("THE USER takes the next step %q: %s", next.Command, next.Why)
	u.paste(next.Command)
}

// podInPreview matches a pod that confirm-off is going to have deleted.
var podInPreview = regexp.MustCompile(`(?m)^  [\w-]+/(\S+)$`)

// confirmOff switches a machine off if the remedy says so, and starts the real command.
func (u *pastingUser) confirmOff(m *machine, remedy string) {
	c := &confirmation{}
	u.confirmations[m] = c
	if m.on && strings.Contains(remedy, "make sure that the machine of node "+m.name+" is off") {
		u.totals["machinesSwitchedOff"]++
		u.shutDown(m)
	}

	u.noteCommand("confirmOff")
	ctx, kubeconfig := u.logIn()
	go func() {
		var output strings.Builder
		command := confirmoff.NewCommand()
		command.SetArgs([]string{m.name, "--yes", "--kubeconfig=" + kubeconfig})
		command.SetOut(&output)
		command.SilenceErrors, command.SilenceUsage = true, true

		// The offset keeps its requests apart from the steps of the world.
		time.Sleep(311 * time.Millisecond)
		err := command.ExecuteContext(ctx)
		u.do(func() { u.endConfirmation(c, output.String(), err) })
	}()
}

func (u *pastingUser) endConfirmation(c *confirmation, output string, err error) {
	u.logf("THE USER's confirm-off ends with error %v", err)
	c.ended = true
	if err != nil {
		u.totals["failed/confirmOff"]++
		return
	}

	for _, m := range podInPreview.FindAllStringSubmatch(output, -1) {
		c.awaited = append(c.awaited, m[1])
	}
}

// startMachines starts each machine that she has confirmed off once its pods have left, as confirm-off tells her to.
func (u *pastingUser) startMachines() {
	for _, m := range u.machines {
		c := u.confirmations[m]
		isThere := func(name string) bool { return u.pods[name] != nil && u.pods[name].Spec.NodeName == m.name }
		if c == nil || !c.ended || !m.on && slices.ContainsFunc(c.awaited, isThere) {
			continue
		}

		delete(u.confirmations, m)
		if !m.on && !u.staysOff(m) {
			u.logf("THE USER starts %s", m.name)
			u.powerOn(m)
		}
	}
}

// usersLogin is a provider of credentials that replaces the whole transport of a client. With it, a command of the
// plugin reaches the model's API server through an ordinary kubeconfig, and opens no socket.
type usersLogin struct{ transport http.RoundTripper }

// WrapTransport implements rest.AuthProvider.
func (l usersLogin) WrapTransport(http.RoundTripper) http.RoundTripper { return l.transport }

// Login implements rest.AuthProvider.
func (usersLogin) Login() error { return nil }

// logins has the usersLogin of each command that has yet to connect, by the path of its kubeconfig.
var logins sync.Map

var registerLogin = sync.OnceValue(func() error {
	return rest.RegisterAuthProviderPlugin("model", func(_ string, config map[string]string, _ rest.AuthProviderConfigPersister) (rest.AuthProvider, error) {
		login, _ := logins.LoadAndDelete(config["path"])
		return login.(usersLogin), nil
	})
})

const kubeconfigFormat = `
apiVersion: v1
kind: Config
current-context: model
contexts: [{name: model, context: {cluster: model, user: model}}]
clusters: [{name: model, cluster: {server: "https://api.invalid"}}]
users: [{name: model, user: {auth-provider: {name: model, config: {path: %q}}}}]
`

// logIn returns the context and the path of the kubeconfig for one command of the plugin.
func (w *world) logIn() (_ context.Context, kubeconfig string) {
	r, ctx := w.newReplica()
	r.isCommand = true

	kubeconfig = filepath.Join(filepath.Dir(w.path), fmt.Sprint("kubeconfig-", len(w.replicas)))
	check(os.WriteFile(kubeconfig, fmt.Appendf(nil, kubeconfigFormat, kubeconfig), 0o600))
	check(registerLogin())
	logins.Store(kubeconfig, usersLogin{r.connect().Transport})
	return ctx, kubeconfig
}
