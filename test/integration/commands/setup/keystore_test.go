//go:build interop

package setup

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// The files are those that a Java client of Kafka has. Each is refused with the way to its
// conversion, and the manual's commands then give files that walferry accepts.
func TestToolConvertsAKeystore(t *testing.T) {
	r := &reader{T: t, dir: t.TempDir(), env: []string{"PATH=" + pathWithWalferry(t), "PASSWORD=changeit"}}
	r.run(`
		keytool -genkeypair -alias client -keyalg RSA -dname CN=walferry -storetype JKS -keystore keystore.jks -storepass changeit -keypass changeit
		keytool -exportcert -rfc -alias client -keystore keystore.jks -storepass changeit > client.crt
		keytool -importcert -noprompt -alias ca -file client.crt -storetype JKS -keystore truststore.jks -storepass changeit
		keytool -importkeystore -srckeystore keystore.jks -srcstorepass changeit -destkeystore given.p12 -deststorepass changeit
		openssl pkcs12 -in given.p12 -passin pass:changeit -nocerts -passout pass:changeit -out encrypted.key
		openssl rsa -in encrypted.key -passin pass:changeit -traditional -aes256 -passout pass:changeit -out traditional.key`)
	validate := func(files string) *site.Process {
		const file = "databases: [{name: shop, dsn: host=db, slot: s, publication: p, outbox: [{table: outbox}]}]\n"
		kafka := "kafka: {brokers: 'kafka:9093', tls: {enabled: true, " + files + "}}\n"
		r.check(os.WriteFile(filepath.Join(r.dir, "walferry.yaml"), []byte(file+kafka), 0o600))
		return site.Launch(t, r.shell("walferry config validate"), io.Discard)
	}
	for files, problem := range map[string]string{
		"ca_file: truststore.jks":                          "ca_file names a Java keystore",
		"ca_file: given.p12":                               "ca_file names a keystore in the format PKCS #12",
		"cert_file: given.p12":                             "cert_file names a keystore",
		"key_file: keystore.jks":                           "key_file names a Java keystore",
		"cert_file: given.p12, key_file: given.p12":        "cert_file names a keystore",
		"cert_file: client.crt, key_file: encrypted.key":   "key_file names an encrypted key",
		"cert_file: client.crt, key_file: traditional.key": "key_file names an encrypted key",
	} {
		validate(files).Exit(78, problem, "docs/guides/kafka.md#convert-a-keystore")
	}

	section := r.section(r.read(manual+"guides/kafka.md"), "Convert a keystore")
	for _, commands := range r.blocks(section, "sh", 3) {
		r.run(commands)
	}
	validate("ca_file: ca.pem, cert_file: client.pem, key_file: client.pem").Exit(0)
	validate("cert_file: client.crt, key_file: client.key").Exit(0)
}
