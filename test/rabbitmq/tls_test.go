//go:build rabbitmq

package rabbitmq

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// writeCertificates returns a directory with NAME.pem and NAME.key for ca, server, and the clients walferry and nobody.
func writeCertificates() (string, error) {
	dir, err := os.MkdirTemp("", "walferry-certificates-")
	if err != nil {
		return "", err
	}
	var ca *x509.Certificate
	var caKey *ecdsa.PrivateKey
	for _, name := range []string{"ca", "server", "walferry", "nobody"} {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return "", err
		}
		c := &x509.Certificate{
			Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
			IPAddresses: []net.IP{{127, 0, 0, 1}}, KeyUsage: x509.KeyUsageDigitalSignature,
		}
		if ca == nil {
			ca, caKey, c.IsCA, c.BasicConstraintsValid, c.KeyUsage = c, key, true, true, x509.KeyUsageCertSign
		}
		signed, err := x509.CreateCertificate(rand.Reader, c, ca, &key.PublicKey, caKey)
		private, keyErr := x509.MarshalPKCS8PrivateKey(key)
		if err := errors.Join(err, keyErr,
			os.WriteFile(filepath.Join(dir, name+".pem"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed}), 0o600),
			os.WriteFile(filepath.Join(dir, name+".key"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), 0o600)); err != nil {
			return "", err
		}
	}
	return dir, nil
}

func TestTLS(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "")
	w.bind("q", "#")
	withPassword := strings.Replace(w.at(w.server.TLSAddr()), "amqp:", "amqps:", 1)
	withoutUser := "amqps://" + w.server.TLSAddr() + "/" + path.Base(w.url)
	ca := "ca_file: " + certificates + "/ca.pem"
	client := func(name string) string {
		return fmt.Sprintf("cert_file: %[1]s/%[2]s.pem, key_file: %[1]s/%[2]s.key", certificates, name)
	}
	file := filepath.Join(w.Dir, "url")
	w.Check(os.WriteFile(file, []byte(withPassword+"\n"), 0o600))
	for i, keys := range []string{
		fmt.Sprintf("url_file: %q, %s, %s", file, ca, client("nobody")),
		fmt.Sprintf("url: %q, %s, %s", withoutUser, ca, client("walferry")),
	} {
		w.configure(keys, "", "")
		p := w.Run()
		w.insert("order", "k", i)
		w.await("q", i+1)
		w.CaughtUp() // the stop waits only 1 s for the broker's confirmation
		p.Stop()
	}
	for keys, want := range map[string]string{
		fmt.Sprintf("url: %q, %s", withPassword, client("walferry")):                             "sink.rabbitmq.ca_file",
		fmt.Sprintf("url: %q, %s, %s, server_name: other", withPassword, ca, client("walferry")): "check the CA",
		fmt.Sprintf("url: %q, %s", withPassword, ca):                                             "sink.rabbitmq.cert_file",
		fmt.Sprintf("url: %q, %s, %s", withoutUser, ca, client("nobody")):                        "does not accept the login",
		fmt.Sprintf("url: %q", w.at(w.server.TLSAddr())):                                         "port in sink.rabbitmq.url",
		fmt.Sprintf("url: %q", strings.Replace(w.url, "amqp:", "amqps:", 1)):                     "does not speak TLS",
	} {
		w.configure(keys, "", "")
		w.Do(1, "doctor", want)
	}
}
