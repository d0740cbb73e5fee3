package fromdebezium

import (
	"bytes"
	"path/filepath"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/config/input"
)

// Only the paths of certificates and keys are imported, and only those of unencrypted PEM files. The advice reports the others.

// kafkaTLS returns the section kafka.tls with the producer's certificates.
func (im *importer) kafkaTLS() section {
	const trusted, own = "producer.ssl.truststore", "producer.ssl.keystore"
	isPEM := func(store string) bool {
		return strings.EqualFold(im.settings[store+".type"], "PEM") && im.mayBePEM(store+".location")
	}
	tls := section{{Key: "enabled", Value: true}}
	if isPEM(trusted) {
		im.take(trusted + ".type")
		tls.set("ca_file", im.file(trusted+".location"))
	}
	if isPEM(own) && im.settings["producer.ssl.key.password"] == "" {
		im.take(own + ".type")
		both := im.file(own + ".location")
		tls.set("cert_file", both)
		tls.set("key_file", both)
	}
	return tls
}

// postgresTLS returns the parameters of the DSN that name certificates, each after a space.
func (im *importer) postgresTLS() (parameters string) {
	var names []string
	if im.settings["database.sslmode"] == "disable" {
		return ""
	}
	if im.mayBePEM("database.sslrootcert") {
		names = append(names, "sslrootcert")
	}
	// Debezium's driver reads keys in DER, so a key needs more evidence than a certificate.
	key := im.settings["database.sslkey"]
	_, unreadable := input.ReadSecretFile(key)
	keyIsPEM := im.mayBePEM("database.sslkey") && (unreadable == nil || filepath.Ext(key) == ".pem")
	if keyIsPEM && im.mayBePEM("database.sslcert") && im.settings["database.sslpassword"] == "" {
		names = append(names, "sslcert", "sslkey")
	}
	for _, name := range names {
		parameters += " " + dsnPair(name, im.file("database."+name))
	}
	return parameters
}

// mayBePEM reports whether a setting names a PEM file without encryption. If that file cannot be read here, its name decides.
func (im *importer) mayBePEM(key string) bool {
	path := im.settings[key]
	if path == "" || strings.Contains(path, "-----BEGIN") {
		return false
	}
	if data, err := input.ReadSecretFile(path); err == nil {
		return bytes.Contains(data, []byte("-----BEGIN")) && input.CheckPEM(data) == nil
	}
	return !slices.Contains([]string{".der", ".pk8", ".p12", ".pfx", ".jks"}, strings.ToLower(filepath.Ext(path)))
}

// file takes a setting that names a file, and says if that cannot be read here.
func (im *importer) file(key string) string {
	name, path := im.names[key], im.settings[key]
	if _, err := input.ReadSecretFile(path); err != nil && !strings.Contains(path, "${") {
		im.notef("%s is imported, but its file cannot be read here: walferry needs it at the same path", name)
	}
	return im.value(key, "x")
}
