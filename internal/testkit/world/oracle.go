package world

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/event"
)

// Noise returns n characters that do not compress and mean nothing to JSON or COPY.
func Noise(n int, seed uint64) string {
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789 !#$%&()*+,-./:;<=>?@[]^_`{|}~"
	random := rand.New(rand.NewPCG(seed, 1))
	b := make([]byte, n)
	for i := range b {
		b[i] = letters[random.IntN(len(letters))]
	}
	return string(b)
}

// Content is what a record must be, or is: id header, key and value.
type Content struct {
	ID, Key, Value string
	Tombstone      bool // there is no value
}

// Emit runs a statement that returns id, key and value of outbox rows in the table's own
// text form, and returns what must become of them: INSERT … RETURNING.
func (w *World) Emit(sql string, args ...any) []Content {
	w.T.Helper()
	// The simple protocol sends texts, and survives changes of the table.
	rows, err := w.Conn.Query(w.T.Context(), sql, append([]any{pgx.QueryExecModeSimpleProtocol}, args...)...)
	if err != nil {
		w.T.Fatalf("%s: %v", sql, err)
	}
	events, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (Content, error) {
		var id, key string
		var value *string
		if err := row.Scan(&id, &key, &value); err != nil {
			return Content{}, err
		}
		if value == nil {
			return Content{ID: id, Key: key, Tombstone: true}, nil
		}
		return Content{ID: id, Key: key, Value: *value}, nil
	})
	if err != nil {
		w.T.Fatalf("%s: %v", sql, err)
	}
	return events
}

// Returning makes an INSERT's rows the rows that emit reads.
const Returning = " RETURNING id::text, aggregateid::text, payload::text"

// Order inserts a row into the default outbox.
func (w *World) Order(key, payload string) []Content {
	w.T.Helper()
	return w.Emit("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', $1, 'T', $2)"+Returning, key, payload)
}

// Orders inserts n rows into the default outbox, each in its own transaction.
func (w *World) Orders(n int) (events []Content) {
	w.T.Helper()
	for i := range n {
		events = append(events, w.Order("k", strconv.Itoa(i))...)
	}
	return events
}

// Published returns the records of one of the world's topics as events, in order.
func (w *World) Published(topic string) []Content {
	w.T.Helper()
	var events []Content
	for _, r := range w.Records() {
		if r.Topic == w.Prefix+"."+topic {
			events = append(events, EventOf(r))
		}
	}
	return events
}

func EventOf(r *kgo.Record) Content {
	return Content{Header(r, "id"), string(r.Key), string(r.Value), r.Value == nil}
}

// MustPublish fails unless exactly the wanted events are in a topic, in their order.
func (w *World) MustPublish(topic string, want []Content) {
	w.T.Helper()
	MustEqual(w.T, topic, w.Published(topic), want)
}

func MustEqual(t *testing.T, what string, got, want []Content) {
	t.Helper()
	if len(want) == 0 {
		t.Errorf("%s: the test wants no event at all", what)
	}
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("%s: event %d is %s, want %s", what, i, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Fatalf("%s: %d events, want %d", what, len(got), len(want))
	}
}

// String shortens long values.
func (e Content) String() string {
	value := fmt.Sprintf("%q", e.Value[:min(len(e.Value), 200)])
	if e.Tombstone {
		value = "a tombstone"
	}
	return fmt.Sprintf("{%s %.100q %s of %d bytes}", e.ID, e.Key, value, len(e.Value))
}

// Confirmed returns the slot's confirmed_flush_lsn.
func (pg Postgres) Confirmed() event.LSN {
	pg.w.T.Helper()
	return pg.LSN("SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = $1", pg.w.Cfg.Databases[0].Slot)
}

func (pg Postgres) LSN(sql string, args ...any) event.LSN {
	pg.w.T.Helper()
	lsn, err := event.ParseLSN(pg.w.Query(sql, args...))
	if err != nil {
		pg.w.T.Fatal(err)
	}
	return lsn
}

// InsertLSN returns the present end of WAL: what is written from now on lies after it.
func (pg Postgres) InsertLSN() event.LSN {
	pg.w.T.Helper()
	return pg.LSN("SELECT pg_current_wal_insert_lsn()::text")
}

// AwaitCaughtUp waits until a running bridge has confirmed everything so far.
func (w *World) AwaitCaughtUp() {
	w.T.Helper()
	end, err := event.ParseLSN(w.Postgres().WALEnd())
	if err != nil {
		w.T.Fatal(err)
	}
	Await(w.T, "everything to be confirmed", func() error {
		if confirmed := w.Postgres().Confirmed(); confirmed < end {
			return fmt.Errorf("%s of %s is confirmed", confirmed, end)
		}
		return nil
	})
}

// DropRole drops a role that owns nothing, which belongs to the whole server.
func (pg Postgres) DropRole(role string) {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	conn, err := pgx.Connect(ctx, DSNOf(pg.w.T, pg.w.Admin, pg.w.Prefix)+"&default_transaction_read_only=off")
	if err != nil {
		return // the test has stopped its server
	}
	defer func() { _ = conn.Close(ctx) }()
	if _, err := conn.Exec(ctx, fmt.Sprintf("DROP OWNED BY %s; DROP ROLE %[1]s", role)); err != nil {
		pg.w.T.Error(err)
	}
}

// ServerVersion returns the major version of the world's Postgres.
func (pg Postgres) ServerVersion() int {
	pg.w.T.Helper()
	version, err := strconv.Atoi(pg.w.Query("SELECT (current_setting('server_version_num')::int / 10000)::text"))
	if err != nil {
		pg.w.T.Fatal(err)
	}
	return version
}

// Concat joins lists of events.
func Concat(lists ...[]Content) []Content { return slices.Concat(lists...) }
