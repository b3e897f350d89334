package virtualnode

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// startServer serves the kubelet's endpoints for logs, exec and port-forward on a free port, until stop.
func (a *Agent) startServer(ctx context.Context) (stop func(), err error) {
	if a.cfg.ClientCAs == nil || !net.ParseIP(a.cfg.IP).IsLoopback() {
		klog.FromContext(ctx).Info("Not serving kubectl logs, exec and port-forward: they need the cluster's certificate authority and a loopback node address")
		return func() {}, nil
	}
	// Self-signed, as a kubelet's by default.
	public, key, keyErr := ed25519.GenerateKey(nil)
	template := &x509.Certificate{NotBefore: time.Now(), NotAfter: time.Now().AddDate(1, 0, 0), DNSNames: []string{a.cfg.Name}}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err := errors.Join(keyErr, err); err != nil {
		return nil, fmt.Errorf("creating the node's serving certificate: %w", err)
	}
	port, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.ParseIP(a.cfg.IP)})
	if err != nil {
		return nil, fmt.Errorf("listening for the API server: %w", err)
	}
	a.nodeProvider.port = int32(port.Addr().(*net.TCPAddr).Port)
	a.cfg.Faults.onSwitch(nodectl.SilentPort, func(on bool) {
		if err := dropPackets(port, on); err != nil {
			klog.FromContext(ctx).Error(err, "Switching the silence of the kubelet's port failed")
		}
	})
	listener := tls.NewListener(port, &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: key}},
		ClientAuth:   tls.RequireAndVerifyClientCert, ClientCAs: a.cfg.ClientCAs, MinVersion: tls.VersionTLS13,
	})
	mux := http.NewServeMux()
	mux.Handle("GET /containerLogs/{namespace}/{pod}/{container}", a.withContainer("get", a.podProvider.serveLogs))
	mux.Handle("/exec/{namespace}/{pod}/{container}", a.withContainer("create", a.podProvider.serveExec))
	mux.Handle("/portForward/{namespace}/{pod}", a.withPod("create", a.podProvider.servePortForward))
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "the virtual node serves logs, exec and port-forward, not "+r.URL.Path, http.StatusNotImplemented)
	})
	server := &http.Server{Handler: mux, ReadHeaderTimeout: a.cfg.APITimeout, BaseContext: func(net.Listener) context.Context { return ctx }}
	go func() {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			klog.FromContext(ctx).Error(err, "Serving the kubelet's endpoints failed")
		}
	}()
	return func() { _ = server.Close() }, nil
}

// withPod authorizes a request and finds its pod. serve returns an error only before it has replied.
func (a *Agent) withPod(verb string, serve func(http.ResponseWriter, *http.Request, *v1.Pod) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := a.authorize(r, verb); err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		for _, st := range a.loops.Pods() {
			if st.Gone || st.Pod.Namespace != r.PathValue("namespace") || st.Pod.Name != r.PathValue("pod") {
				continue
			}
			if err := serve(w, r, st.Pod); err != nil {
				http.Error(w, err.Error(), http.StatusBadRequest)
			}
			return
		}
		http.Error(w, "the node has no such pod", http.StatusNotFound)
	}
}

// withContainer is withPod for a request that also names a container.
func (a *Agent) withContainer(verb string, serve func(http.ResponseWriter, *http.Request, *v1.Pod, *v1.Container) error) http.HandlerFunc {
	return a.withPod(verb, func(w http.ResponseWriter, r *http.Request, pod *v1.Pod) error {
		c := findContainer(pod, r.PathValue("container"))
		if c == nil {
			http.Error(w, "the node has no such container", http.StatusNotFound)
			return nil
		}
		return serve(w, r, pod, c)
	})
}

// authorize asks the API server, since the authority also signs for users who must get no shell.
func (a *Agent) authorize(r *http.Request, verb string) error {
	ctx, cancel := context.WithTimeout(r.Context(), a.cfg.APITimeout)
	defer cancel()
	user := r.TLS.PeerCertificates[0].Subject
	review, err := a.cfg.Client.AuthorizationV1().SubjectAccessReviews().Create(ctx, &authorizationv1.SubjectAccessReview{
		Spec: authorizationv1.SubjectAccessReviewSpec{
			User: user.CommonName, Groups: user.Organization,
			ResourceAttributes: &authorizationv1.ResourceAttributes{Verb: verb, Resource: "nodes", Subresource: "proxy", Name: a.cfg.Name},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		return fmt.Errorf("authorizing user %s: %w", user.CommonName, err)
	}
	if !review.Status.Allowed {
		return fmt.Errorf("user %s may not %s nodes/proxy of node %s", user.CommonName, verb, a.cfg.Name)
	}
	return nil
}
