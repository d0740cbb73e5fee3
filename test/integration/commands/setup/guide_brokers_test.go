package setup

import (
	"errors"
	"io"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestTheGuideAddsAndRemovesAWebhook(t *testing.T) {
	r := newReader(t)
	guide := r.section(r.read(manual+"guides/brokers.md"), "Several destinations")
	guide = strings.ReplaceAll(guide, "\n    ", "\n") // the blocks in a list are indented
	scripts := r.blocks(guide, "sh", 3)
	makeSecret := scripts[0]
	add := scripts[1]
	remove := strings.Replace(scripts[2], "walferry drop", "walferry drop --yes", 1)

	publishToKafka := func(kind, key string) {
		_, err := r.db.Exec(t.Context(), "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ($1, $2, 'Test', '{}')", kind, key)
		r.check(err)
		r.expect("walferry find --database shop --key "+key, "shop: ...: delivered\n...\n")
	}
	r.run(`walferry config new --dsn "$DSN" --brokers "$KAFKA" && walferry init`)
	bridge := site.Launch(t, r.shell("exec walferry run"), io.Discard)
	defer bridge.Stop()
	publishToKafka("order", "before")

	r.run(makeSecret)
	var partner receiver.Receiver
	partner.SetSecret(strings.TrimSpace(r.read(filepath.Join(r.dir, "partner.secret"))))
	server := httptest.NewServer(&partner)
	defer server.Close()

	addresses := strings.NewReplacer("postgres://walferry@db/shop", "${DSN}", "https://partner.example", server.URL)
	entry := addresses.Replace(r.blocks(guide, "yaml", 1)[0])
	path := filepath.Join(r.dir, "walferry.yaml")
	original := r.read(path)
	r.check(os.WriteFile(path, []byte(strings.Replace(original, "\nkafka:", "\n"+entry+"kafka:", 1)), 0o600))
	r.run(add)
	publishToKafka("invoice", "unwanted")
	publishToKafka("order", "wanted")
	site.Await(t, "the webhook", func() error {
		if len(partner.Events()) == 0 {
			return errors.New("it has no event")
		}
		return nil
	})

	r.run("cp walferry.yaml old.yaml")
	r.check(os.WriteFile(path, []byte(original), 0o600))
	r.run(remove)
	publishToKafka("order", "after")

	if got := partner.Events(); len(got) != 1 || string(got[0].Key) != "wanted" {
		t.Errorf("the webhook got %q, want only the key wanted", got)
	}
	var slots int
	r.check(r.db.QueryRow(t.Context(), "SELECT count(*) FROM pg_replication_slots WHERE slot_name LIKE '%partner%'").Scan(&slots))
	if slots != 0 {
		t.Errorf("got %d slots of the removed entry, want none", slots)
	}
}
