// Package certs makes the TLS certificates of all tests.
package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// lifetime outlasts a server that all tests of a folder share.
const lifetime = 24 * time.Hour

// Authority is a certificate authority that only tests trust.
type Authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	Pem  string // the certificate
}

// KeyPair is a certificate with its key, both PEM.
type KeyPair struct{ Cert, Key string }

// NewAuthority returns an authority with a new key.
func NewAuthority(name string) *Authority {
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: name},
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(lifetime),
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
	}
	key := newKey()
	der := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return &Authority{cert: must(x509.ParseCertificate(der)), key: key, Pem: encodePEM("CERTIFICATE", der)}
}

// must is for calls that fail only if this package gives them bad arguments.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newKey() *ecdsa.PrivateKey { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

func encodePEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// issue signs a certificate for the hosts, or for a client when there are none.
func (a *Authority) issue(commonName string, validFor time.Duration, hosts ...string) KeyPair {
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: commonName},
		NotBefore:   time.Now().Add(-time.Hour),
		NotAfter:    time.Now().Add(validFor),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	for _, host := range hosts {
		template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	key := newKey()
	der := must(x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key))
	// PKCS#8: the one form that Java reads too.
	keyDER := must(x509.MarshalPKCS8PrivateKey(key))
	return KeyPair{Cert: encodePEM("CERTIFICATE", der), Key: encodePEM("PRIVATE KEY", keyDER)}
}

// Server issues a certificate for the servers of this machine.
func (a *Authority) Server() KeyPair { return a.issue("server", lifetime, "127.0.0.1", "localhost") }

// Elsewhere issues a certificate for a server of another name.
func (a *Authority) Elsewhere() KeyPair { return a.issue("elsewhere", lifetime, "elsewhere.example") }

// Expired issues a certificate for the servers of this machine that is not valid any more.
func (a *Authority) Expired() KeyPair {
	return a.issue("expired", -time.Minute, "127.0.0.1", "localhost")
}

// Client issues a certificate for a client.
func (a *Authority) Client(commonName string) KeyPair { return a.issue(commonName, lifetime) }

// File writes the authority's certificate to a file.
func (a *Authority) File(t *testing.T) string {
	t.Helper()
	return SecretFile(t, a.Pem)
}

// Files writes certificate and key to files.
func (p KeyPair) Files(t *testing.T) (cert, key string) {
	t.Helper()
	return SecretFile(t, p.Cert), SecretFile(t, p.Key)
}

// SecretFile writes a file that only this account can read.
func SecretFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
