package world

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Authority is a certificate authority that only one test trusts.
type Authority struct {
	t    *testing.T
	name string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	Pem  string // the certificate
}

// KeyPair is a certificate with its key, both PEM.
type KeyPair struct{ Cert, Key string }

func NewAuthority(t *testing.T, name string) *Authority {
	t.Helper()
	a := &Authority{t: t, name: name, key: newKey(t)}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, a.key.Public(), a.key)
	if err != nil {
		t.Fatal(err)
	}
	if a.cert, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	a.Pem = encodePEM("CERTIFICATE", der)
	return a
}

func newKey(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func encodePEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// issue signs a certificate for the hosts, or for a client when there are none.
func (a *Authority) issue(commonName string, until time.Time, hosts ...string) KeyPair {
	a.t.Helper()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: commonName},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: until,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	for _, host := range hosts {
		template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	key := newKey(a.t)
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	if err != nil {
		a.t.Fatal(err)
	}
	// PKCS#8: the one form that Java reads too.
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		a.t.Fatal(err)
	}
	return KeyPair{Cert: encodePEM("CERTIFICATE", der), Key: encodePEM("PRIVATE KEY", keyDER)}
}

// Server issues a certificate for the servers of this machine.
func (a *Authority) Server() KeyPair {
	return a.issue("server", time.Now().Add(time.Hour), "127.0.0.1", "localhost")
}

// Elsewhere issues a certificate for a server of another name.
func (a *Authority) Elsewhere() KeyPair {
	return a.issue("elsewhere", time.Now().Add(time.Hour), "elsewhere.example")
}

// Expired issues a certificate for the servers of this machine that is not valid any more.
func (a *Authority) Expired() KeyPair {
	return a.issue("expired", time.Now().Add(-time.Minute), "127.0.0.1", "localhost")
}

// Client issues a certificate for a client.
func (a *Authority) Client(commonName string) KeyPair {
	return a.issue(commonName, time.Now().Add(time.Hour))
}

// File writes the authority's certificate to a file.
func (a *Authority) File() string { return SecretFile(a.t, a.Pem) }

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
