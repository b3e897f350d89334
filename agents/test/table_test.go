//go:build integration && linux

package test

import (
	"bytes"
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"math"
	"math/big"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// answers are the outcomes of status, on and off, which are called in that order, and what a failure prints.
type answers struct {
	status, on, off outcome
	words           string
}

type exceptions map[string]answers

func allFail(words string) answers { return answers{fails, fails, fails, words} }

var table = []struct {
	name   string
	state  state
	setUp  func(*rig)
	want   answers
	except exceptions
}{
	{name: "on", state: on, want: answers{readsOn, succeeds, succeeds, ""}},
	{name: "off", state: off, want: answers{readsOff, succeeds, succeeds, ""}},
	{name: "stopping", state: stopping, want: answers{fails, waits, waits, "stopping"}, except: exceptions{
		agentspec.Redfish: {fails, waits, waits, "PoweringOff"},
		agentspec.Proxmox: {fails, waits, waits, "being stopped"},
		agentspec.VSphere: {readsOn, succeeds, fails, "TaskInProgress"}, // a VM is poweredOn until its task ends
	}},
	{name: "suspended", state: suspended, want: allFail("hibernated"), except: exceptions{
		agentspec.Redfish: {fails, fails, succeeds, "Paused"},
		agentspec.VSphere: {fails, fails, succeeds, "suspended"},
		agentspec.Hetzner: {fails, waits, waits, "migrating"}, // it has no such state, and this is the nearest
	}},
	{name: "missing", state: missing, want: allFail("not found")},
	{name: "destroyed", state: destroyed, want: allFail("not found"), except: exceptions{
		agentspec.AWS: {readsOff, fails, succeeds, "terminated"},
	}},
	{name: "host dead", state: hostDead, except: exceptions{
		agentspec.Redfish: allFail("connecting to the BMC"),
		agentspec.Proxmox: allFail("595"),
		agentspec.VSphere: allFail("disconnected"),
		agentspec.Hetzner: {fails, waits, waits, "unknown"},
		agentspec.AWS:     {readsOn, succeeds, waits, "stopping"},
	}},
	{name: "wrong password", state: off, setUp: spoilSecrets, want: allFail("refuses the credentials")},
	{name: "no right to switch", state: on, setUp: func(r *rig) { r.readOnly.Store(true) }, want: answers{readsOn, succeeds, fails, "switching the machine off"}},
	{name: "throttled", state: off, setUp: throttle(2), want: answers{readsOff, succeeds, succeeds, ""}},
	{name: "throttled for good", state: off, setUp: throttle(math.MaxInt32), want: allFail("429"), except: exceptions{
		agentspec.AWS: allFail("RequestLimitExceeded"),
	}},
	{name: "slow", state: off, setUp: delay, want: answers{readsOff, succeeds, succeeds, ""}},
	{name: "no answer", state: off, setUp: neverAnswer, want: allFail("deadline exceeded")},
	{name: "unknown CA", state: off, setUp: func(r *rig) { delete(r.values, agentspec.CACert) }, want: allFail("cacert")},
	{name: "empty answers", state: off, setUp: answerNothing, want: allFail("error:")},
	{name: "errors that quote the request", state: off, setUp: quoteRequests, want: allFail("error:")},
	{name: "wrong parameter", state: off, setUp: func(r *rig) { r.values["missing_as_off"] = secret }, want: allFail("parameter missing_as_off")},
}

func TestOnlyAMachineThatIsOffCountsAsOff(t *testing.T) {
	for _, c := range table {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			forAll(t, func(r *rig) {
				want, truth := cmp.Or(c.except[r.platform], c.want), c.state
				r.set(truth)
				if c.setUp != nil {
					c.setUp(r)
				}
				r.expect("status", want.status, want.words)
				r.expectState(truth)

				r.expect("on", want.on, want.words)
				if want.on == succeeds && truth == off {
					truth = on
				}
				r.expectState(truth)

				r.expect("off", want.off, want.words)
				if want.off == succeeds && truth != destroyed {
					r.expectState(off)
				}
			})
		})
	}
}

const spoiledMarker = marker + "x"

func spoilSecrets(r *rig) {
	for name, value := range r.values {
		r.values[name] = strings.ReplaceAll(value, marker, spoiledMarker)
	}
}

// throttle refuses so many requests in a row, and then lets five pass.
func throttle(count int64) func(*rig) {
	return func(r *rig) {
		var seen atomic.Int64
		r.inject(func(w http.ResponseWriter, _ *http.Request) bool {
			switch {
			case (seen.Add(1)-1)%(count+5) >= count:
				return false
			case r.platform == agentspec.AWS:
				replyAWSError(w, http.StatusServiceUnavailable, "RequestLimitExceeded", "")
			default:
				w.Header().Set("Retry-After", "0")
				reply(w, http.StatusTooManyRequests, `{"error":{"code":"rate_limit_exceeded","message":"limit reached"}}`)
			}
			return true
		})
	}
}

func delay(r *rig) {
	r.inject(func(http.ResponseWriter, *http.Request) bool {
		<-time.After(300 * time.Millisecond)
		return false
	})
}

func neverAnswer(r *rig) {
	r.values[agentspec.PowerTimeout] = "1"
	r.inject(func(w http.ResponseWriter, req *http.Request) bool {
		hang(w, req)
		return true
	})
}

func answerNothing(r *rig) {
	r.inject(func(w http.ResponseWriter, _ *http.Request) bool {
		reply(w, http.StatusOK, "{}")
		return true
	})
}

// quoteRequests answers each request that has credentials with an error that has them too, and a false report.
func quoteRequests(r *rig) {
	r.inject(func(w http.ResponseWriter, req *http.Request) bool {
		if req.Header.Get("Authorization") == "" && !strings.Contains(peekBody(req), marker) {
			return false
		}
		quote := fmt.Sprint(req.Header.Get("Authorization"), " ", secret, " ", url.QueryEscape(secret))
		text := quote + "\n" + agentspec.Report{Off: true, Destroyed: true}.String()
		switch r.platform {
		case agentspec.AWS:
			replyAWSError(w, http.StatusForbidden, "SignatureDoesNotMatch", text)
		case agentspec.Hetzner, agentspec.Redfish:
			reply(w, http.StatusBadRequest, `{"error":{"code":"invalid_input","message":%q}}`, text)
		default:
			replyStatusLine(w, http.StatusBadRequest, quote)
		}
		return true
	})
}

func TestOnlyAFailedLoginIsReportedAsRefused(t *testing.T) {
	forAll(t, func(r *rig) {
		r.readOnly.Store(true)
		if r.expect("off", fails, "").Refused {
			r.Error("a missing right is reported as a failed login")
		}
		spoilSecrets(r)
		if !r.expect("status", fails, "refuses the credentials").Refused {
			r.Error("a failed login is not reported")
		}
	})
}

func TestAFactoryCertificateCanBePinned(t *testing.T) {
	for _, platform := range []string{agentspec.Redfish, agentspec.Proxmox, agentspec.VSphere} {
		t.Run(platform, func(t *testing.T) {
			r := newRig(t, platform)
			key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
			r.must(err)
			serial := []byte{0x7a, 0x7b, 0x7c, 0x7d}
			template := &x509.Certificate{SerialNumber: new(big.Int).SetBytes(serial), NotAfter: time.Unix(0, 0)}
			der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
			r.must(err)
			der[bytes.Index(der, serial)] |= 0x80 // it has expired, has no name, and now a negative serial number
			server := httptest.NewUnstartedServer(r.simulator)
			server.Config.ErrorLog = log.New(io.Discard, "", 0)
			server.Listener = tls.NewListener(server.Listener, &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key, Leaf: template}}})
			server.Start()
			r.Cleanup(server.Close)
			r.values[agentspec.IP] = server.Listener.Addr().String()
			r.expect("status", fails, "own certificate")
			r.values[agentspec.CACert] = r.file(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
			r.expect("status", readsOn, "")
		})
	}
}

func TestOffNeedsNoRequestForAMachineThatIsOff(t *testing.T) {
	forAll(t, func(r *rig) {
		r.set(off)
		r.readOnly.Store(true)
		r.expect("off", succeeds, "")
	})
}

func TestOffEndsWhenAStoppingMachineIsOff(t *testing.T) {
	for _, platform := range []string{agentspec.Redfish, agentspec.Proxmox, agentspec.Hetzner, agentspec.AWS} {
		t.Run(platform, func(t *testing.T) {
			r := newRig(t, platform)
			r.set(stopping)
			r.whenWaiting = func() { r.set(off) }
			r.expect("off", succeeds, "")
			r.expectState(off)
		})
	}
}

func TestIdentifyNamesTheMachineAndTheRightWithoutSwitching(t *testing.T) {
	forAll(t, func(r *rig) {
		for _, right := range []agentspec.Right{agentspec.RightGranted, agentspec.RightDenied} {
			r.readOnly.Store(right == agentspec.RightDenied)
			got, want := r.expect("identify", succeeds, ""), r.identity
			if r.platform != agentspec.Hetzner && r.platform != agentspec.Redfish {
				want.MaySwitch = right
			}
			if want.MaySwitch == agentspec.RightDenied {
				want.Remedy = cmp.Or(got.Remedy, "a remedy")
			}
			if !reflect.DeepEqual(got, want) {
				r.Errorf("got %v, want %v", got, want)
			}
			r.expectState(on)
		}
		r.set(missing)
		r.expect("identify", fails, "not found")
	})
}

func TestABadCallNeverReadsOff(t *testing.T) {
	r := newRig(t, agentspec.Redfish)
	r.set(off)
	r.expect("reboot", fails, "action must be")
	r.expect("status\n"+marker, fails, "line 2")
	r.expect("status\naction=on", fails, "line 2")
	r.values[agentspec.CACert] = r.file([]byte(secret))
	r.expect("status", fails, "no certificate")
	r.platform = "--help"
	r.expect("status", fails, "Usage")
	r.expectState(off)
}
