package agent

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"testing"
	"time"
)

func TestACertificateMustBePinnedOrIssuedForTheServer(t *testing.T) {
	public, key, _ := ed25519.GenerateKey(nil)
	sign := func(template, issuer *x509.Certificate) *x509.Certificate {
		der, err := x509.CreateCertificate(rand.Reader, template, issuer, public, key)
		if err != nil {
			t.Fatal(err)
		}
		certificate, _ := x509.ParseCertificate(der)
		return certificate
	}
	tomorrow := time.Now().Add(24 * time.Hour)
	ca := &x509.Certificate{IsCA: true, BasicConstraintsValid: true, NotAfter: tomorrow}
	ca.Subject.CommonName = "site"
	ca = sign(ca, ca)
	issue := func(ip string) *x509.Certificate {
		return sign(&x509.Certificate{IPAddresses: []net.IP{net.ParseIP(ip)}, DNSNames: []string{"bmc"}, NotAfter: tomorrow}, ca)
	}
	expired := &x509.Certificate{DNSNames: []string{"testhost"}, NotAfter: time.Unix(0, 0)}
	factory := sign(expired, expired)
	v := verifier{pinned: []*x509.Certificate{ca, factory}, roots: x509.NewCertPool(), addresses: []string{"192.0.2.1:443"}}
	v.roots.AddCert(ca)
	for name, c := range map[string]struct {
		leaf       *x509.Certificate
		serverName string
		accepted   bool
	}{
		"pinned":                     {factory, "", true},
		"like the pinned one":        {sign(expired, expired), "", false},
		"issued for the address":     {issue("192.0.2.1"), "", true},
		"issued for another address": {issue("192.0.2.2"), "", false},
		"issued for the name":        {issue("192.0.2.2"), "bmc", true},
		"issued for another name":    {issue("192.0.2.1"), "other", false},
	} {
		err := v.verify(tls.ConnectionState{ServerName: c.serverName, PeerCertificates: []*x509.Certificate{c.leaf}})
		if (err == nil) != c.accepted {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
