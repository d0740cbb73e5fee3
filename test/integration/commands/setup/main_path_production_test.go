package setup

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// newOperator returns a reader whose servers need TLS and a password, and whose Kafka checks ACLs.
// The replacer puts their addresses into the manual.
func newOperator(t *testing.T) (*reader, *strings.Replacer) {
	ca := certs.NewAuthority("production")
	certificate := ca.Server()
	pg := site.PostgresOf(t, "18", servers.PostgresOptions{Password: "secret"})
	r := newReaderOn(t, pg, servers.ProductionKafka(certificate.Cert, certificate.Key, "for-kafka"))
	r.check(pg.SetTLS(t.Context(), certificate.Cert, certificate.Key, ""))
	r.save("ca.pem", ca.Pem)
	r.save("kafka.password", "for-kafka\n")
	r.save("postgres.password", "a/b@c%d\n")
	return r, strings.NewReplacer(
		"/etc/walferry/", "",
		"@db/", fmt.Sprintf("@127.0.0.1:%d/", pg.Port()),
		"kafka:9093", r.kafka.ListenerAddr("LOGIN"),
	)
}

// grantACLs runs the commands of the manual with Kafka's own tool.
func (r *reader) grantACLs(page string) {
	script := strings.ReplaceAll(r.blocks(r.section(page, "Permissions"), "sh", 1)[0], "\\\n", "")
	for _, command := range regexp.MustCompile(`kafka-acls.sh --bootstrap-server \S+ (.*)`).FindAllStringSubmatch(script, -1) {
		if output, err := r.kafka.Tool(r.Context(), "org.apache.kafka.tools.AclCommand", strings.Fields(command[1])...); err != nil {
			r.Fatalf("%s: %v\n%s", command[0], err, output)
		}
	}
}

func TestMainPathToProduction(t *testing.T) {
	t.Parallel()
	r, addresses := newOperator(t)
	page := addresses.Replace(r.guide("production.md"))
	kafkaPage := addresses.Replace(r.guide("kafka.md"))

	configuration := r.section(page, "The configuration")
	file := r.blocks(configuration, "yaml", 1)[0]
	r.save("walferry.yaml", file)
	r.followText(consoles(configuration))
	r.followText(r.section(page, "2. Limit the WAL"))
	r.grantACLs(kafkaPage)
	r.followText(r.section(page, "4. Create the role, the table and the slots"))

	first, status, _ := strings.Cut(r.section(page, "5. Run two instances"), "One instance gets the slot")
	r.followText(first)
	r.bridge.AwaitOutput("streaming")
	standby := site.Launch(t, r.shell("WALFERRY_ADMIN_LISTEN="+servers.HeldAddr(t)+" exec walferry run"), io.Discard)
	r.followText(status)
	r.followText(r.section(page, "8. Check the result"))

	r.bridge.Stop()
	standby.AwaitOutput("streaming")
	r.placeOrder("42")
	r.expect("walferry find --key 42", "shop: ...: delivered\n...\n")

	connect := r.section(kafkaPage, "Connect")
	entries, _, _ := strings.Cut(file, "\nkafka:\n")
	r.save("walferry.yaml", entries+"\n"+r.blocks(connect, "yaml", 1)[0])
	r.followText(consoles(connect))
}
