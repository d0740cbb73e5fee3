package outbox_test

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/outbox"
)

// A batch of many events, and a record, have their own copy of each payload.
func TestPayloadsAreCopied(t *testing.T) {
	for _, cfg := range []outbox.Config{{}, {Text: true}, {Binary: true}, {MessagePrefix: "outbox"}} {
		w, err := outbox.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		batch, ev := &pgx.Batch{}, event(func(*outbox.Event) {})
		if err := w.Queue(t.Context(), batch, ev, ev); err != nil {
			t.Fatal(err)
		}
		record, err := w.Record(t.Context(), ev)
		if err != nil {
			t.Fatal(err)
		}
		kept := func() string { return fmt.Sprintf("%s %s", batch.QueuedQueries[0].Arguments, record.Value) }
		before := kept()
		clear(ev.Payload)
		if after := kept(); after != before {
			t.Errorf("%+v: %q has become %q", cfg, before, after)
		}
	}
}
