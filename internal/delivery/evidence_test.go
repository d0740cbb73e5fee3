package delivery

import (
	"errors"
	"strings"
	"testing"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/pgoutput"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

func letter(id, payload string, xid uint32, how state.Outcome) *state.Letter {
	values := []pgoutput.Value{pgoutput.Text(id), pgoutput.Text("a"), pgoutput.Text("k"), pgoutput.Text(payload)}
	return &state.Letter{
		Where: "public.outbox", ID: id, XID: xid, Outcome: how, KeyHash: state.Hash([]byte("k")),
		Columns: []string{"id", "aggregatetype", "aggregateid", "payload"}, WAL: pgoutput.AppendInsert(nil, 1, values),
	}
}

func rowOf(db database.DB, id, payload string, xid uint32) *table.Row {
	row := &table.Row{XID: uint64(xid), TableOID: 1, Event: decode.Event{XID: xid}}
	layout := decode.NewLayout(db.Table(db.Database.Outbox[0]), &row.Event)
	for i, c := range layout.Columns {
		layout.Set(i, []byte(map[string]string{"id": id, "aggregatetype": "a", "aggregateid": "k", "payload": payload, "tenant": "new"}[c.Name]))
	}
	layout.Finish()
	return row
}

// The table has got a column since. Any producer with the right to write may have put something else into the dead-letter topic.
func TestADeadLetterStandsForOneWrite(t *testing.T) {
	db := options(t, "headers: {tenant: tenant}")
	b, opener := evidenceOf(Load(db, stored()), doubts{}), NewOpener(db)
	defer b.Close()
	for _, l := range []*state.Letter{
		letter("open", "big", 200, state.Open), letter("given up", "big", 200, state.Discarded),
		letter("again", "big", 200, state.Discarded), letter("again", "big", 400, state.Open),
		{},
		{Where: "public.outbox"},
		{Where: "public.outbox", IDHash: strings.Repeat("ab", 100)},
		{Where: "public.outbox", IDHash: "no hex"},
		{Where: "public.outbox", ID: "no bytes"},
	} {
		if err := b.indexLetter(opener, l); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		id, payload string
		xid         uint32
		want, byID  State
	}{
		{"open", "big", 200, DeadLetter, DeadLetter},
		{"open", "corrected", 600, Waiting, DeadLetter},
		{"open", "altered", 400, Unknown, DeadLetter},
		{"given up", "big", 200, Discarded, Delivered},
		{"given up", "big", 201, Discarded, Delivered}, // in a savepoint
		{"given up", "big", 600, Waiting, Waiting},
		{"given up", "corrected", 400, Delivered, Delivered},
		{"again", "big", 400, DeadLetter, DeadLetter},
		{"no bytes", "any", 200, DeadLetter, DeadLetter},
		{"other", "big", 200, Delivered, Delivered},
	} {
		got, err := b.Row(rowOf(db, c.id, c.payload, c.xid))
		byID, byIDErr := b.StateByID("public.outbox", 1, uint64(c.xid), []byte(c.id))
		if err = errors.Join(err, byIDErr); got != c.want || byID != c.byID || err != nil {
			t.Errorf("%v: %s, by its id %s, %v", c, got, byID, err)
		}
	}
}

func TestAKeyStaysParkedIfItsColumnIsRenamed(t *testing.T) {
	db, parked := options(t, "park_keys: true, columns: {aggregateid: renamed}"), ParkedKeys{}
	for key := range NewOpener(db).Keys(letter("1", "big", 200, state.Open)) {
		parked.Add(key, Since{})
	}
	for key, want := range map[string]bool{"k": true, "l": false} {
		ev := &decode.Event{AggregateType: []byte("a"), AggregateID: []byte(key)}
		if got := parked.Has(KeyOf(route.New(db.RouteConfig()), ev), SinceEvent(ev)); got != want {
			t.Errorf("key %s is parked: %t", key, got)
		}
	}
}
