package fromdebezium

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/certs"
)

func TestExactlyOnceFollowsTheWorker(t *testing.T) {
	const required, support = "exactly.once.support=required\n", worker + "exactly.once.source.support="
	for _, c := range []struct {
		connector, worker string
		want, differs     bool
	}{
		{required, support + "enabled", true, false},
		{"", support + "enabled", true, false},
		{required, "", true, false},
		{required, support + "${env:EOS}", true, false},
		{"", support + "${env:EOS}", false, true},
		{"exactly.once.support=requested", "", false, false},
		{"exactly.once.support=requested\ntransaction.boundary=poll", worker, false, false},
		{"", support + "preparing", false, false},
		{required, support + "disabled", false, true},
	} {
		yaml, all := outcome(t, connector+"producer.override.bootstrap.servers=a:1\n"+c.connector, c.worker, "")
		_, differences, _ := strings.Cut(all, "differences ")
		differences, _, _ = strings.Cut(differences, " notes ")
		if strings.Contains(yaml, "\ndelivery: exactly_once\n") != c.want || strings.Contains(differences, "exactly.once") != c.differs {
			t.Errorf("got %s, want %+v", all, c)
		}
	}
}

func TestKnownValuesAreWritten(t *testing.T) {
	const size, clean = "producer.override.max.request.size=", "|differences []|unused []"
	const tolerant, lz4 = "errors.tolerance=all\n", "producer.override.compression.type=lz4\n"
	const sasl = "producer.override.security.protocol=SASL_SSL\nproducer.override.sasl.mechanism="
	const oauth = sasl + "OAUTHBEARER\nproducer.override.sasl.oauthbearer.token.endpoint.url=https://id/token\n" +
		`producer.override.sasl.jaas.config=M required clientId="me" clientSecret="hunter2" scope="kafka" extension_pool="p";`
	expectAll(t, connector, worker, map[string]string{
		size + "10485760":  "max_record: 10236KiB\n  max_buffered: 40944KiB" + clean,
		size + "2000000":   "max_record: 1949KiB\n  tls:" + clean,
		size + "1048576":   "position_header: \"\"\n  tls:" + clean,
		size + "104857600": "max_record: 64MiB\n  max_buffered: 256MiB|above walferry's limit",
		size + "${env:N}":  "set kafka.max_record",

		"errors.tolerance=all":                          "on_poison: dead_letter" + clean,
		"event.processing.failure.handling.mode=warn":   "on_poison: dead_letter" + clean,
		"transforms.o.tracing.span.context.field=span":  "tracecontext: span|if a table lacks that column" + clean,
		"topic.creation.default.cleanup.policy=compact": "create: false",
		"topic.creation.default.cleanup.policy=delete":  clean,

		"transforms.o.tracing.span.context.format=json":                       clean,
		"heartbeat.action.query=DELETE FROM outbox WHERE created < now() - 1": "add keep: 7d" + clean,

		tolerant + lz4 + size + "10485760": "fits its topic only when it is compressed|raise max.message.bytes",
		tolerant + lz4:                     clean,
		tolerant + size + "10485760":       clean,
		lz4 + size + "10485760":            clean,

		sasl + "AWS_MSK_IAM": "mechanism: AWS_MSK_IAM" + clean,
		sasl + "GSSAPI":      "set kafka.sasl yourself",
		oauth:                "token_url: https://id/token|client_id: me|client_secret: ${KAFKA_CLIENT_SECRET}|scope: kafka|pool: p" + clean,
	})
}

func TestCertificatesInPEMAreImported(t *testing.T) {
	authority := certs.NewAuthority("ca")
	client := authority.Client("client")
	ca, both := authority.File(t), certs.SecretFile(t, client.Cert+client.Key)
	der := certs.SecretFile(t, "\x30\x82\x01\x00")
	const ssl = "\nproducer.override.ssl."
	const tls = "producer.override.security.protocol=SSL"
	trusted := tls + ssl + "truststore.type=PEM" + ssl + "truststore.location="
	own := tls + ssl + "keystore.type=PEM" + ssl + "keystore.location="
	const notKafka = "enabled: true\n|only the paths of unencrypted PEM files"
	expectAll(t, connector, worker, map[string]string{
		trusted + ca: "ca_file: " + ca + "|unused []",
		own + both:   "cert_file: " + both + "|key_file: " + both + "|unused []",
		own + both + ssl + "key.password=hunter2": notKafka,
		tls + ssl + "truststore.location=/a.jks":  notKafka,

		"database.sslmode=disable\ndatabase.sslrootcert=/gone.crt": "sslmode=disable\n",
		"database.sslrootcert=" + ca:                               "sslrootcert=" + ca + "|unused []",
		"database.sslcert=" + both + "\ndatabase.sslkey=" + both:   "sslcert=" + both + " sslkey=" + both,
		"database.sslcert=" + both + "\ndatabase.sslkey=" + der:    "database.sslkey: walferry reads only",
		"database.sslcert=/a.crt\ndatabase.sslkey=/a.key":          "database.sslkey: walferry reads only",
	})

	// The import may run on another machine than walferry.
	r, err := Import(Input{Connector: []byte(connector + trusted + "/absent/ca.crt\ndatabase.sslrootcert=${env:CA}"), Worker: []byte(worker)})
	if err != nil {
		t.Fatal(err)
	}
	got := r.YAML + strings.Join(r.Notes, "\n")
	for _, want := range []string{"ca_file: /absent/ca.crt", "cannot be read here", "sslrootcert='${CA}'", "variables for walferry: CA"} {
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
