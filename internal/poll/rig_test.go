package poll

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/memstate"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

const outbox = "public.outbox"

// rig is a described Database whose Postgres answers as the test says. The meaning of its SQL is left to test/sim and to real servers.
type rig struct {
	*Database
	conn *pgx.Conn

	mu      sync.Mutex
	sent    []string                      // each transaction
	answers map[string][]walsender.Result // for transactions that contain the key, one after another; the last one stays
}

// newRig takes the content of the option progress.
func newRig(t *testing.T, progress string) *rig {
	t.Helper()
	cfg, err := config.Parse("test.yaml", []byte(`{kafka: {brokers: ["127.0.0.1:9092"]}, databases: [{name: shop, dsn: "host=127.0.0.1 sslmode=disable",
		source: poll, outbox: [{table: outbox, order_column: seq, progress: {`+progress+`}}]}]}`), nil)
	if err != nil {
		t.Fatal(err)
	}
	r := &rig{answers: map[string][]walsender.Result{"walferry:timeline": {walsender.Answer("00000001")}}}
	server := walsender.New(walsender.Config{OnQuery: r.transact})
	t.Cleanup(server.Close)
	settings := database.Settings{Database: cfg.Databases[0], Kafka: cfg.Kafka, Checkpoint: cfg.Checkpoint, DialPostgres: server.Dial}
	r.Database = New(database.DB{Settings: settings, PG: settings.Server(pg.NewProcess()), Store: &memstate.Store{}, Letters: &memstate.Letters{}})
	r.Tables[0].Catalog = Catalog{
		SystemID: "7", OID: 100, Kind: "r", Parts: Parts{100: 5}, Columns: map[string]Column{"id": {Number: 1}, "seq": {Number: 2}, "xid": {Number: 3}, "status": {Number: 4}},
	}
	if r.conn, err = r.Connect(t.Context()); err != nil {
		t.Fatal(err)
	}
	return r
}

// on sets the answers to transactions that contain a text. Other transactions succeed, and return no row.
func (r *rig) on(text string, answers ...walsender.Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.answers[text] = answers
}

func failure(code string) walsender.Result {
	return walsender.Result{Err: walsender.Error(code, "scripted")}
}

func (r *rig) transact(_ string, statements []string) []walsender.Result {
	r.mu.Lock()
	defer r.mu.Unlock()
	sql := strings.ReplaceAll(strings.Join(statements, ";"), "''", "'")
	r.sent = append(r.sent, sql)
	for text, answers := range r.answers {
		if strings.Contains(sql, text) {
			r.answers[text] = answers[min(1, len(answers)-1):]
			return answers[:1]
		}
	}
	return []walsender.Result{{}}
}

// count returns how many transactions have contained a text.
func (r *rig) count(text string) (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, sql := range r.sent {
		if strings.Contains(sql, text) {
			n++
		}
	}
	return n
}

// record returns what this configuration would have stored after ten writes.
func (r *rig) record() Record {
	t := &r.Tables[0]
	p := Place{Polled: true, Marked: t.Progress.Marks(), Way: t.way(), SystemID: t.SystemID, OID: t.OID}
	if !p.Marked {
		p.Done, p.Parts = "20:20:", t.Parts
	}
	return Record{Version: version, ID: "A", Writes: 10, Letters: r.Letters, Witnessed: true, Places: Places{outbox: p}}
}

// progressCopyOf returns the values of a Store with that progress copy.
func (r *rig) progressCopyOf(record string, writes int64) state.Values {
	return state.Values{state.ProgressCopyKey.Of(r.Key): fmt.Appendf(nil, `{"version":1,"record":%q,"writes":%d}`, record, writes)}
}
