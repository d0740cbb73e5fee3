//go:build faults

package audit

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

// edits take out what protects rows apart from the audit. They also plant bugs that drop one event in a million, which the variable DROP chooses from.
var edits = []struct{ file, old, new string }{
	{"internal/delivery/evidence.go", "t.mayHaveWrapped(xid, wasUnknown) {\n\t\treturn Unknown", "t.mayHaveWrapped(xid, wasUnknown) || true {\n\t\treturn Delivered"},
	{"internal/delivery/polled.go", "case t == nil, e.lossDetected, t.lacks(xid):", "case t == nil:"},
	{"internal/delivery/updates.go", "\twait.For(ctx, reportDelay)\n", ""},
	{"internal/poll/table.go", "return reading + settings + table.Lock(", "return reading + settings\n\treturn table.Lock("},
	{"internal/poll/reader.go", "case guard != nil && !isTrue(guard[guardIntact]):", "case false:"},
	{"internal/poll/rows.go", "if p.Parts == nil || !t.partitioned() {", "if true {"},

	{"internal/wal/loop.go", "\tc, err := l.Decoder.Decode(m.Data)", "if m.Data[0] == 'I' && event.Drops(`before decoding`) {\nreturn nil\n}\nc, err := l.Decoder.Decode(m.Data)"},
	{"internal/wal/delivery.go", "\tindex := ev.Position.Index", "if decode.Drops(`before the broker`) {\nreturn nil\n}\nindex := ev.Position.Index"},
	{"internal/poll/poller.go", "p.unacknowledged.Add(1)", "p.unacknowledged.Add(1)\nif event.Drops(`in the poller`) {\np.done(b, i, fail)(nil)\ncontinue\n}"},
	{"internal/event/drops.go", "", "package event" + dropsSource},
	{"decode/drops.go", "", "package decode" + dropsSource},
}

const dropsSource = `
import "os"
var dropsAt, dropsSeen = os.Getenv("DROP"), 0
func Drops(where string) bool {
	if where != dropsAt {
		return false
	}
	dropsSeen++
	return dropsSeen%1_000_000 == 500_000
}`

var mutant struct {
	once sync.Once
	path string
}

func (s *shop) useMutant() {
	mutant.once.Do(func() {
		replace := map[string]string{}
		for i, e := range edits {
			path := repo.Path(e.file)
			source, _ := os.ReadFile(path) // it may be new
			if strings.Count(string(source), e.old) != 1 {
				s.T.Fatalf("%s does not have %q exactly once", e.file, e.old)
			}
			replace[path] = filepath.Join(s.Dir, fmt.Sprint(i, ".go"))
			s.Check(os.WriteFile(replace[path], []byte(strings.Replace(string(source), e.old, e.new, 1)), 0o600))
		}
		overlay, err := json.Marshal(map[string]any{"Replace": replace})
		s.Check(err)
		s.Check(os.WriteFile(filepath.Join(s.Dir, "overlay.json"), overlay, 0o600))
		mutant.path, err = site.Build(s.T.Context(), "-overlay", filepath.Join(s.Dir, "overlay.json"))
		s.Check(err)
	})
	if mutant.path == "" {
		s.T.Fatal("the mutant was not built")
	}
	s.Binary = mutant.path
}

func TestMutantKeepsUnsentRows(t *testing.T) {
	old := way{"attached with an old xid", onPolling, "seq", "2 unsent rows", []string{staged + fillPart, insert("outbox", 1, 7), attach}}
	for _, w := range append([]way{old}, ways...) {
		t.Run(w.name, func(t *testing.T) {
			with(t, w.sources, func(s *shop) {
				s.useMutant()
				w.play(s)
				s.pruneUntil(s.Query("SELECT count(*) FROM outbox WHERE at = " + hour(5)))
			})
		})
	}
}

// exchangeFiles does what pg_repack does: it copies the rows, and exchanges the files of both tables in the catalog.
const exchangeFiles = `CREATE TABLE copy AS SELECT * FROM outbox;
	UPDATE pg_class c SET relfilenode = o.relfilenode FROM pg_class o WHERE (c.relname, o.relname) IN (('outbox', 'copy'), ('copy', 'outbox'))`

func TestMutantKeepsOlderRowsAfterARewrite(t *testing.T) {
	for name, steps := range map[string][]string{
		"retyped":  {"ALTER TABLE outbox ALTER payload DROP DEFAULT, ALTER payload TYPE jsonb", "ALTER TABLE outbox ALTER payload SET NOT NULL"},
		"repacked": {exchangeFiles, "REINDEX TABLE outbox"},
	} {
		t.Run(name, func(t *testing.T) {
			with(t, onWAL, func(s *shop) {
				s.useMutant()
				s.create("")
				s.Exec(insert("outbox", 2, 5))
				s.Use(audited, timed)
				s.Do(0, "init --accept-gap") // it does not leave the rows out, so they are unsent
				s.stream()
				s.send(1, 5)
				for _, sql := range steps {
					s.Exec(sql)
				}
				s.expectAlarm("2 unsent rows", 5)
			})
		})
	}
}

// The poller's query takes its snapshot after the insert, and then waits for the rewrite.
func TestMutantKeepsRowsThatARewriteHasHiddenFromPolling(t *testing.T) {
	with(t, onPolling, func(s *shop) {
		s.useMutant()
		s.create("")
		s.start()
		s.send(1, 7)
		rows := 1
		for ; len(s.Broker.Messages()) == rows; rows++ {
			if rows > 50 {
				s.T.Fatal("the mutant loses no row")
			}
			s.Exec("BEGIN;" + insert("outbox", 1, 5) + "COMMIT; ALTER TABLE outbox ALTER payload TYPE jsonb USING payload::text::jsonb; SELECT pg_sleep(0.5)")
			s.awaitBridge()
		}
		s.expectAlarm("1 unsent row", 5)
	})
}

func TestMutantDropsOneInAMillion(t *testing.T) {
	for where, source := range map[string]site.Source{"before decoding": site.WAL, "before the broker": site.WAL, "in the poller": site.Polling} {
		t.Run(where, func(t *testing.T) {
			s := &shop{Deployment: &site.Deployment{Site: site.New(t), Source: source}}
			s.Broker, s.Env = brokers.File(s.Site), []string{"DROP=" + where}
			s.useMutant()
			s.create("")
			s.SetUp(audited, timed)
			s.Exec(insert("outbox", 450_000, 3) + insert("outbox", 100_000, 5) + insert("outbox", 450_000, 7))
			s.stream()
			s.bridge.AwaitState("streaming", "events:999999")
			s.awaitBridge()
			s.expect(verdict{Verified: 900_000, Unsent: 1})
			s.expectAlarm("1 unsent row", 5)
		})
	}
}
