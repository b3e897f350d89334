//go:build integration && linux

package test

import (
	"bytes"
	"fmt"
	"html"
	"io"
	"net"
	"net/http"
	"net/url"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

const (
	// The port is free, since the namespace is new.
	motoPort    = "5000"
	motoAddress = "127.0.0.1:" + motoPort
	accessKey   = "AKIA" + marker + "KEY"
	// roleKey begins the keys that moto's STS issues.
	roleKey = "ASIA"
)

func startMoto() (stop func(), _ error) {
	var output bytes.Buffer
	cmd := exec.Command(bin+"moto_server", "--host", "127.0.0.1", "--port", motoPort)
	cmd.Env = append([]string{"MOTO_EC2_LOAD_DEFAULT_AMIS=false", "AWS_ACCESS_KEY_ID=moto", "AWS_SECRET_ACCESS_KEY=moto"}, environment...)
	cmd.Stderr, cmd.SysProcAttr = &output, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case err := <-ended:
			return nil, fmt.Errorf("%w: %s", err, &output)
		case <-time.After(100 * time.Millisecond):
		}
		if conn, err := net.Dial("tcp", motoAddress); err == nil {
			return func() { cmd.Process.Kill(); <-ended }, conn.Close()
		}
	}
}

// oneMotoCall is needed because moto does not lock its lists.
var oneMotoCall sync.Mutex

func callMoto(service, form string) (code int, body string) {
	oneMotoCall.Lock()
	defer oneMotoCall.Unlock()
	req, _ := http.NewRequest(http.MethodPost, "http://"+motoAddress, strings.NewReader(form))
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	// moto chooses the region and the service by this header, and checks no signature.
	req.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=moto/20260101/eu-central-1/"+service+"/aws4_request, SignedHeaders=host, Signature=0")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return http.StatusBadGateway, err.Error()
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

// motoProxy adds what moto lacks: credentials, permissions, hibernation, and a stop that takes time.
type motoProxy struct {
	rig   *rig
	id    string
	given cell
}

func newAWS(r *rig) simulator {
	p := &motoProxy{rig: r}
	created := p.call("RunInstances&ImageId=ami-12345678&MinCount=1&MaxCount=1")
	field := func(name string) string {
		return regexp.MustCompile("<" + name + ">(.*?)<").FindStringSubmatch(created)[1]
	}
	p.id = field("instanceId")
	r.identity = agentspec.Report{ProviderID: "aws:///" + field("availabilityZone") + "/" + p.id, Addresses: []string{field("privateIpAddress"), field("ipAddress")}}
	r.values = map[string]string{
		agentspec.Endpoint: "https://" + r.address, agentspec.Region: "eu-central-1", agentspec.Plug: p.id,
		agentspec.AccessKey: accessKey, agentspec.SecretKey: secret,
	}
	return p
}

func (p *motoProxy) call(action string) string {
	code, body := callMoto("ec2", "Version=2016-11-15&Action="+action)
	if code != http.StatusOK {
		p.rig.Fatalf("moto answers %s with %d: %s", action, code, body)
	}
	return body
}

func (p *motoProxy) set(s state) {
	switch s {
	case off, suspended:
		p.call("StopInstances&InstanceId.1=" + p.id)
	case destroyed:
		p.call("TerminateInstances&InstanceId.1=" + p.id)
	case missing:
		p.rig.values[agentspec.Plug] = "i-00000000000000000"
	}
	p.given.set(s)
}

func (p *motoProxy) get() state {
	names := map[state]string{on: "running", stopping: "running", hostDead: "running", missing: "running", off: "stopped", suspended: "stopped"}
	described := p.call("DescribeInstances&InstanceId.1=" + p.id)
	for _, s := range []state{p.given.get(), on, off} {
		if strings.Contains(described, "<name>"+names[s]+"</name>") {
			return s
		}
	}
	return destroyed
}

func (p *motoProxy) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	req.ParseForm()
	action, signature := req.Form.Get("Action"), req.Header.Get("Authorization")
	hasRole := strings.Contains(signature, "="+roleKey) && req.Header.Get("X-Amz-Security-Token") != ""
	switch {
	case req.URL.Path == "/pod-identity" && signature == secret:
		reply(w, http.StatusOK, `{"AccessKeyId":%q,"SecretAccessKey":%[2]q,"Token":%[2]q}`, roleKey, secret)
	case action == "AssumeRoleWithWebIdentity" && req.Form.Get("WebIdentityToken") == secret:
		p.forward(w, "sts", req.Form)
	case !hasRole && !strings.Contains(signature, "="+accessKey+"/"):
		replyAWSError(w, http.StatusUnauthorized, "AuthFailure", "")
	case action != "DescribeInstances" && p.rig.readOnly.Load():
		replyAWSError(w, http.StatusForbidden, "UnauthorizedOperation", "")
	case action == "StopInstances" && p.stopHangs(req.Form):
		p.given.set(stopping)
		fmt.Fprint(w, "<StopInstancesResponse/>")
	default:
		p.forward(w, "ec2", req.Form)
	}
}

// stopHangs takes every guest for one that does not shut down.
func (p *motoProxy) stopHangs(form url.Values) bool {
	return form.Get("SkipOsShutdown") != "true" || form.Get("Force") != "true" || p.given.get() == hostDead || p.given.get() == stopping
}

func (p *motoProxy) forward(w http.ResponseWriter, service string, form url.Values) {
	given := p.given.get()
	code, body := callMoto(service, form.Encode())
	switch given {
	case stopping:
		body = strings.ReplaceAll(body, "<name>running<", "<name>stopping<")
	case suspended:
		body = strings.ReplaceAll(body, "Client.UserInitiatedShutdown", "Client.UserInitiatedHibernate")
	}
	w.WriteHeader(code)
	io.WriteString(w, body)
}

func replyAWSError(w http.ResponseWriter, status int, code, message string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Response><Errors><Error><Code>%s</Code><Message>%s</Message></Error></Errors></Response>", code, html.EscapeString(message))
}

func TestAWSReportsATerminatedInstanceAsDestroyed(t *testing.T) {
	r := newRig(t, agentspec.AWS)
	r.set(destroyed)
	for action, want := range map[string]outcome{"status": readsOff, "identify": succeeds, "off": succeeds, "on": fails} {
		if !r.expect(action, want, "cannot be started").Destroyed {
			t.Errorf("%s does not report it", action)
		}
	}
	r.expectState(destroyed)
}

func TestAWSUsesThePodsRole(t *testing.T) {
	r := newRig(t, agentspec.AWS)
	delete(r.values, agentspec.AccessKey)
	delete(r.values, agentspec.SecretKey)
	r.expect("status", fails, "IAM role")

	token := r.file([]byte(secret))
	r.env = []string{"AWS_ROLE_ARN=arn:aws:iam::123456789012:role/fence", "AWS_WEB_IDENTITY_TOKEN_FILE=" + token, "AWS_ENDPOINT_URL_STS=https://" + r.address}
	r.expect("off", succeeds, "")
	r.expectState(off)

	r.env = []string{
		"AWS_CONTAINER_CREDENTIALS_FULL_URI=https://" + r.address + "/pod-identity", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=" + token,
		"SSL_CERT_FILE=" + r.values[agentspec.CACert],
	}
	r.expect("on", succeeds, "")
	r.expectState(on)
}
