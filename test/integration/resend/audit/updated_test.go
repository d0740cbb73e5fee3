package audit

import (
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/walferry/walferry/internal/testkit/natsclient"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestReconcileOnlyWarnsOfUpdatedRows(t *testing.T) {
	with(t, allSources, func(s *shop) {
		s.create("")
		s.Exec("ALTER TABLE outbox ALTER type SET DEFAULT 'placed'") // a CloudEvent needs one
		s.start()
		s.send(8, 5)
		s.Exec(`UPDATE outbox SET payload = NULL WHERE seq <= 2;
			UPDATE outbox SET payload = '{"erased": true}' WHERE seq = 3;
			UPDATE outbox SET aggregateid = 'anonymous' WHERE seq = 4`)
		s.Do(0, "reconcile", "warning: 4 rows were updated")
		s.Do(0, "audit")
		s.Do(0, "repair --yes")
		s.Do(0, "reconcile --json", `"updated": 4`, `"different": 0`)

		for _, format := range []string{"envelope", "cloudevents_binary"} {
			s.Use(audited, timed, site.Keys{Table: "format: " + format})
			s.Do(exitUnsent, "reconcile --json", `"different": 5`)
		}

		// Another producer uses the ids of an updated row and of an unchanged one.
		s.Use(audited, timed)
		js := natsclient.Connect(s.T, s.Broker.Address())
		for _, seq := range []int{1, 8} {
			header := nats.Header{"id": {s.Query("SELECT id FROM outbox WHERE seq = $1", seq)}, "walferry-key": {"k"}}
			_, err := js.PublishMsg(s.T.Context(), &nats.Msg{Subject: s.Topic(), Header: header, Data: []byte(`"other"`)})
			s.Check(err)
		}
		s.Do(exitUnsent, "reconcile --json", `"updated": 4`, `"different": 2`)
	})
}
