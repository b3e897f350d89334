package agent

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

func tlsConfig(values map[string]string) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if values[agentspec.SSLInsecure] != "" {
		config.InsecureSkipVerify = true //nolint:gosec // the entry asks for it
		config.CipherSuites = suitesOfOldBMCs()
	}
	if values[agentspec.CACert] == "" {
		return config, nil
	}
	certificates, err := readCertificates(values[agentspec.CACert])
	if err != nil {
		return nil, err
	}
	config.RootCAs = x509.NewCertPool()
	for _, certificate := range certificates {
		config.RootCAs.AddCert(certificate)
	}
	if values[agentspec.IP] != "" {
		v := verifier{pinned: certificates, roots: config.RootCAs, addresses: agentspec.Addresses(values, "443")}
		config.InsecureSkipVerify = true //nolint:gosec // Go's own check would refuse a pinned certificate, so verify takes its place
		config.VerifyConnection = v.verify
	}
	return config, nil
}

// suitesOfOldBMCs adds the RSA key exchange to the secure suites.
func suitesOfOldBMCs() []uint16 {
	suites := []uint16{
		tls.TLS_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_RSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_RSA_WITH_AES_128_CBC_SHA, tls.TLS_RSA_WITH_AES_256_CBC_SHA,
	}
	for _, suite := range tls.CipherSuites() {
		suites = append(suites, suite.ID)
	}
	return suites
}

func readCertificates(path string) (certificates []*x509.Certificate, _ error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("reading cacert: %w; add the file to the Secret of the power file", err)
	}
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		if certificate, err := x509.ParseCertificate(block.Bytes); err == nil { // the file may have keys too
			certificates = append(certificates, certificate)
		}
	}
	if len(certificates) == 0 {
		return nil, errors.New("the file in cacert has no certificate in PEM format")
	}
	return certificates, nil
}

// verifier accepts a certificate that is itself in cacert, whatever its names and dates, or one that a CA there has
// issued for the server.
type verifier struct {
	pinned []*x509.Certificate
	roots  *x509.CertPool
	// addresses are the entry's, as HOST:PORT.
	addresses []string
}

func (v verifier) verify(connection tls.ConnectionState) error {
	leaf := connection.PeerCertificates[0]
	if slices.ContainsFunc(v.pinned, leaf.Equal) {
		return nil
	}
	options := x509.VerifyOptions{Roots: v.roots, Intermediates: x509.NewCertPool()}
	for _, certificate := range connection.PeerCertificates[1:] {
		options.Intermediates.AddCert(certificate)
	}
	var err error
	for _, host := range v.hostsOf(connection) {
		options.DNSName = host
		if _, err = leaf.Verify(options); err == nil {
			return nil
		}
	}
	return &tls.CertificateVerificationError{UnverifiedCertificates: connection.PeerCertificates, Err: err}
}

// hostsOf falls back on the entry, because a connection to an IP address has no server name.
func (v verifier) hostsOf(connection tls.ConnectionState) (hosts []string) {
	if connection.ServerName != "" {
		return []string{connection.ServerName}
	}
	for _, address := range v.addresses {
		host, _, _ := net.SplitHostPort(address) // the parameters have been checked
		hosts = append(hosts, host)
	}
	return hosts
}
