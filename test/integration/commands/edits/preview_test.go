package edits

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

// expectPreview checks what doctor says, whatever its other checks find.
func expectPreview(d *site.Deployment, file string, says ...string) {
	d.T.Helper()
	doctor := d.Start(strings.Fields("doctor --json" + file)...)
	doctor.Wait()
	for _, want := range says {
		if !strings.Contains(doctor.Stdout(), want) {
			d.T.Errorf("doctor does not say %q", want)
		}
	}
}

func TestPreviewOfKeysThatShapeARecord(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		file := edited(d, "webhook: {", "position_header: at, webhook: {batch: 50, headers: {X-Tenant: a}, ",
			"table: outbox", "table: outbox, content_type: text/plain, columns: {type: aggregateid}, headers: {kind: aggregatetype}")
		expectPreview(d, file, "changes sink.webhook.batch", "adds sink.webhook.headers", "adds outbox.content_type", "adds outbox.columns.type",
			"adds outbox.headers", "adds sink.position_header")
		expectPreview(d, edited(d, "table: outbox", "table: second}, {table: outbox, format: envelope"), "tables have changed, so their settings were not compared")

		d.Exec("DELETE FROM walferry_state.checkpoints WHERE key LIKE '%/destination/1'")
		expectPreview(d, "", "no leader has recorded")
	})
}

func TestPreviewOfLists(t *testing.T) {
	t.Parallel()
	d := &site.Deployment{Site: site.New(t)}
	url := brokers.NewEndpoint(d.Site, nil).Server.URL
	d.Configure(strings.NewReplacer("URL", url, "SECRET", receiver.Secret).Replace(`databases:
- {name: $NAME, dsn: '$DSN', slot: $NAME, publication: p,
   outbox: [{table: one, topic: '{type}', content_type: text/plain}, {table: two, topic: '{type}'}]}
sink:
  webhook:
  - {url: 'URL/first', secret: SECRET, topics: [a, b]}
  - {url: 'URL/second', secret: SECRET, topics: [c]}`))
	d.Do(0, "init")
	d.Run().AwaitState("streaming")

	expectPreview(d, edited(d, "[a, b]", "[a]", "[c]", "[b, c]"), "changes sink.webhook.topics")
	expectPreview(d, edited(d, "/first", "/second", "/second", "/first"), "changes sink.webhook.topics")
	expectPreview(d, edited(d, "/first", "/third"), "another path", "endpoints have changed")
	expectPreview(d, edited(d, ", content_type: text/plain", "", "table: two", "table: two, content_type: text/plain"), "changes outbox.content_type")
	if got := d.Do(0, "init"+edited(d, "/first", "/first?token=new")); strings.Contains(got, "this file") || strings.Contains(got, "not compared") {
		t.Errorf("a new secret counts as an edit:\n%s", got)
	}
}
