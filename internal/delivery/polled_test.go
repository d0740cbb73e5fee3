package delivery

import (
	"errors"
	"slices"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// The states are those of rows with the classes pending, held, delivered, skipped, earlier and other, in that order.
func TestWhatTheClassOfARowProves(t *testing.T) {
	const (
		outbox     = "public.outbox"
		settlement = `{"version":1,"streak":"A","checked":450,"owed":{"public.outbox":[200,201]}}`
	)
	db := database.DB{Settings: database.Settings{Database: config.Database{Name: "shop", Slot: "s"}}}
	unproven := []State{Waiting, HeldBack, Unknown, Unknown, LeftOut, LeftOut}
	usual := []State{Waiting, HeldBack, Delivered, Unknown, LeftOut, LeftOut}
	settled := []State{Waiting, HeldBack, Delivered, Delivered, LeftOut, LeftOut}
	for name, c := range map[string]struct {
		rows      source.RowProof
		settled   bool
		lostTopic bool
		xid       uint64
		want      []State
	}{
		"nothing has happened":            {rows: source.RowProof{ID: "A"}, xid: 400, want: usual},
		"the progress is not the tables'": {rows: source.RowProof{Problem: errors.New("restored")}, xid: 400, want: unproven},
		"the broker has lost events":      {rows: source.RowProof{ID: "A", Doubted: true}, xid: 400, want: unproven},
		"a topic was deleted":             {rows: source.RowProof{ID: "A"}, lostTopic: true, xid: 400, want: unproven},
		"settled after a loss":            {rows: source.RowProof{ID: "A", Doubted: true}, settled: true, xid: 400, want: settled},
		"newer than the settlement":       {rows: source.RowProof{ID: "A"}, settled: true, xid: 450, want: usual},
		"left out of the settlement":      {rows: source.RowProof{ID: "A"}, settled: true, xid: 200, want: unproven},
		"a loss after the settlement":     {rows: source.RowProof{ID: "B", Doubted: true}, settled: true, xid: 400, want: unproven},
	} {
		proof := source.Proof{Values: state.Values{}, Rows: &c.rows}
		c.rows.Tables = map[string]source.TableProof{outbox: {OID: 1, Class: "'d'"}}
		if c.settled {
			proof.Values[state.SettledKey.Of(db.CheckpointKey())] = []byte(settlement)
		}
		evidence := &Evidence{streak: StreakOf(db, proof), lossDetected: c.lostTopic}
		var got []State
		for _, class := range []byte{table.ClassPending, table.ClassHeld, table.ClassDelivered, table.ClassSkipped, table.ClassEarlier, table.ClassOther} {
			got = append(got, evidence.ByClass(outbox, class, c.xid))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
		if s := evidence.ByClass("public.other", table.ClassDelivered, c.xid); s != Unknown {
			t.Errorf("%s: a row of a table that is not polled is %v, want %v", name, s, Unknown)
		}
	}
}

func TestASettlementFollowsTablesThatExchangeTheirNames(t *testing.T) {
	db := database.DB{Settings: database.Settings{Database: config.Database{Name: "shop", Slot: "s"}}}
	for _, oids := range []string{`,"oids":{"a":1,"b":2}`, ""} {
		settlement := `{"version":1,"streak":"A","checked":450,"owed":{"a":[200,201],"b":null}` + oids + "}"
		evidence := &Evidence{streak: StreakOf(db, source.Proof{
			Values: state.Values{state.SettledKey.Of(db.CheckpointKey()): []byte(settlement)},
			Rows:   &source.RowProof{ID: "A", Doubted: true, Tables: map[string]source.TableProof{"a": {OID: 2}, "b": {OID: 1}}},
		})}
		for xid, want := range map[uint64]State{200: Unknown, 400: Delivered} {
			if got := evidence.ByClass("b", table.ClassDelivered, xid); got != want {
				t.Errorf("a row of transaction %d is %v, want %v", xid, got, want)
			}
		}
	}
}
