package polling

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// awaitQuestion waits until the reader has asked a prepared question, and has not read after it.
func (w *world) awaitQuestion() {
	w.T.Helper()
	w.awaitStatement("walferry:question */ execute")
}

// awaitStatement waits until a session's last statement is new, and has this text.
func (w *world) awaitStatement(text string) {
	w.T.Helper()
	w.AwaitQuery("1", `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle'
		AND strpos(query, $1) > 0 AND query_start > $2`, text, w.Query("SELECT clock_timestamp()"))
}

func expectOneSession(p *site.Process) {
	p.T.Helper()
	if s := p.AwaitStatus(); s["sessions"] != 1.0 {
		p.T.Errorf("got %v, want one session", s)
	}
}

// The next full read would find such a row too, but only after hundreds of questions.
func TestTheQuestionFindsARowThatCommitsLate(t *testing.T) {
	each(t, ways, func(t *testing.T, way way) {
		const rounds = 10
		w := toFile(site.New(t)).setUp(way.keys)
		w.run()
		asked := 0
		for n := range rounds {
			late := w.session("BEGIN;" + insert(n))
			w.Exec("SELECT pg_current_xact_id()")
			w.awaitQuestion()
			late.do("COMMIT")
			w.Check(late.conn.Close(t.Context()))
			for ; len(w.values()) <= n; asked++ {
				w.awaitQuestion()
			}
			if asked > 10*rounds {
				t.Fatalf("%d questions have missed a committed row", asked)
			}
		}
	})
}

func TestPreparedStatementsOutlastAMigration(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		w := toFile(site.New(t)).setUp(way.keys)
		p := w.run()
		changes := []string{"ALTER payload TYPE text", "ALTER seq TYPE int", "ADD later int DEFAULT random()"}
		if way == byStatus {
			changes = append(changes, "ALTER status TYPE varchar(20)")
		}
		for n, change := range changes {
			w.awaitQuestion()
			w.Exec("ALTER TABLE outbox " + change + ";" + insert(n))
			w.awaitCount(n + 1)
		}
		w.awaitQuestion()
		lock := w.session("BEGIN; LOCK outbox;" + insert(9))
		awaitReason(t, p, "is locked by")
		lock.do("COMMIT")
		if got := w.awaitCount(len(changes) + 1); len(got) != len(changes)+1 {
			t.Errorf("got %v, want each event once", got)
		}
		expectOneSession(p)
	})
}

// The plan of the question is made while the table is empty. The rows are delivered already, or are not committed.
func TestTheQuestionStaysCheapWhileATableGrows(t *testing.T) {
	const rows = 1_000_000
	const fill = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload%s) SELECT 'order', 'k', 'placed', '0'%s FROM generate_series(1, %d)"
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		w := toFile(site.On(t, site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"autovacuum": "off"}})))
		w.poll = "interval: 20ms"
		w.setUp(way.keys).Exec("VACUUM ANALYZE outbox")
		p := w.run()
		w.awaitQuestion()
		if way == byStatus {
			w.Exec(fmt.Sprintf(fill, ", status", ", 'sent'", rows))
		} else {
			w.session("BEGIN;" + fmt.Sprintf(fill, "", "", rows))
		}
		for range 20 {
			w.Exec("SELECT pg_current_xact_id()")
			w.awaitQuestion()
		}
		w.Exec(insert(1))
		w.expect("1")
		p.Stop()
		w.AwaitQuery("0", "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'walferry%'")
		read, err := strconv.Atoi(w.Query(`SELECT seq_tup_read + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid)
			FROM pg_stat_user_tables t WHERE relname = 'outbox'`))
		w.Check(err)
		t.Logf("Postgres has read %d rows and index entries", read)
		if read > 10*rows {
			t.Error("want fewer than a scan for every other question")
		}
	})
}
