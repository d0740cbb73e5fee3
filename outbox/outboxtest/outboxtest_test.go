package outboxtest_test

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/outbox/outboxtest"
)

func TestTxRecordsSavepoints(t *testing.T) {
	w, err := outbox.New(outbox.Config{})
	if err != nil {
		t.Fatal(err)
	}
	tx := new(outboxtest.Tx)
	for key, result := range map[string]error{"kept": nil, "undone": errors.New("undo")} {
		err := pgx.BeginFunc(t.Context(), tx, func(nested pgx.Tx) error {
			return errors.Join(w.Write(t.Context(), nested, outbox.Event{AggregateType: "order", AggregateID: key, Type: "Placed"}), result)
		})
		if !errors.Is(err, result) {
			t.Fatalf("%s: got %v, want %v", key, err, result)
		}
	}
	if len(tx.Records) != 1 || string(tx.Records[0].Key) != "kept" {
		t.Errorf("got %v, want only the event of the released savepoint", tx.Records)
	}
}
