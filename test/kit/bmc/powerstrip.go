package bmc

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strconv"
	"sync"
)

// PowerStrip answers the Telnet commands of fence_netio, as a NETIO-230B does. Unlike a management controller, an outlet
// does not know whether its machine runs.
type PowerStrip struct {
	listener net.Listener
	login    string
	running  sync.WaitGroup
	stop     context.CancelFunc

	mu      sync.Mutex
	outlets []outlet
	errs    []error
}

type outlet struct {
	isOff bool
	// machine is nil after its cord was pulled.
	machine Power
}

// command skips what a Telnet client sends to negotiate its options.
var command = regexp.MustCompile(`(login \S+ \S+)|port (\d)(?: ([01]))?|quit`)

// ServePowerStrip serves until Close is called. The first machine has outlet 1, and all are on. ctx is passed to them.
func ServePowerStrip(ctx context.Context, listener net.Listener, user, password string, machines ...Power) *PowerStrip {
	s := &PowerStrip{listener: listener, login: "login " + user + " " + password}
	for _, m := range machines {
		s.outlets = append(s.outlets, outlet{machine: m})
	}

	serving, stop := context.WithCancel(ctx)
	s.stop = stop
	s.running.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			// A client whose machine was switched off never hangs up.
			context.AfterFunc(serving, func() { _ = conn.Close() })
			s.running.Go(func() { s.serve(ctx, conn) })
		}
	})
	return s
}

func (s *PowerStrip) serve(ctx context.Context, conn net.Conn) {
	defer func() { _ = conn.Close() }()
	reply := func(text string) { _, _ = fmt.Fprint(conn, text, "\r\n") } // the next read fails too

	reply("100 HELLO 00000000 - KSHELL V1.5")
	isLoggedIn := false
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		switch words := command.FindStringSubmatch(lines.Text()); {
		case words == nil:
			reply("502 UNKNOWN COMMAND")
		case words[0] == "quit":
			reply("110 BYE")
			return
		case words[1] == s.login:
			isLoggedIn = true
			reply("250 OK")
		case !isLoggedIn, words[1] != "":
			reply("503 INVALID LOGIN")
		default:
			number, _ := strconv.Atoi(words[2]) // it is a digit
			reply(s.port(ctx, number, words[3]))
		}
	}
}

// port reads an outlet, or switches it if state is "0" or "1".
func (s *PowerStrip) port(ctx context.Context, number int, state string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if number < 1 || number > len(s.outlets) {
		return "500 INVALID VALUE"
	}

	o := &s.outlets[number-1]
	switch {
	case state == "" && o.isOff:
		return "250 0"
	case state == "":
		return "250 1"
	case o.machine != nil && state == "0":
		s.errs = append(s.errs, o.machine.SwitchOff(ctx))
	case o.machine != nil && o.isOff:
		s.errs = append(s.errs, o.machine.SwitchOn(ctx))
	}
	o.isOff = state == "0"
	return "250 OK"
}

// Unplug keeps an outlet from starting its machine. It does not stop that machine.
func (s *PowerStrip) Unplug(number int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outlets[number-1].machine = nil
}

// Close ends the service, and returns the errors of all switches.
func (s *PowerStrip) Close() error {
	err := s.listener.Close()
	s.stop()
	s.running.Wait()
	return errors.Join(append(s.errs, err)...)
}
