package distance

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const printRows = "replay --from-table --to stdout"

func TestAnswersGrowOnlyWhileTheyAreSmall(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ rows, repeats, least, most int }{
		"small rows": {40_000, 8, 5, 10},
		"large rows": {2000, 300, 5, 5},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRemote(t, sharedPostgres(t), 1, brokers.Webhook)
			r.setUp(site.Keys{})
			r.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
				SELECT 'order', n, 'placed', to_jsonb(repeat(md5(n::text), $2)) FROM generate_series(1, $1::int) n`, c.rows, c.repeats)
			var printed string
			traffic := r.postgres.During(func() { printed = r.Do(0, printRows) })
			if got := strings.Count(printed, "\n"); got != c.rows {
				t.Errorf("got %d rows, want %d", got, c.rows)
			}
			if got := count(traffic, "fetch 500"); got < c.least || got > c.most {
				t.Errorf("got %d round trips, want %d to %d", got, c.least, c.most)
			}
		})
	}
}

// The row is in the third FETCH of a request.
func TestARowThatPostgresCannotSendHidesNoOther(t *testing.T) {
	t.Parallel()
	const rows, damaged = 4000, 2700
	r := newRemote(t, sharedPostgres(t), 1, brokers.Webhook)
	r.Exec("UPDATE pg_database SET encoding = pg_char_to_encoding('WIN1252') WHERE datname = current_database()")
	_, err := r.Connect().Exec(t.Context(), `CREATE TABLE outbox (id int PRIMARY KEY, aggregatetype text, aggregateid text, payload text);
		INSERT INTO outbox SELECT n, 'order', n, CASE n WHEN `+fmt.Sprint(damaged)+` THEN chr(129) ELSE n::text END
		FROM generate_series(1, `+fmt.Sprint(rows)+`) n`)
	r.Check(err)
	r.configure(r.databases, site.Keys{Table: "order_column: id"})
	r.Do(0, "init --no-backfill")
	r.Run().AwaitState("streaming")
	r.Do(0, "replay --from-table --in-place", "skipped 1 event")
	keys := map[string]bool{}
	messages := r.Broker.Messages()
	for _, m := range messages {
		keys[m.Key] = true
	}
	if len(messages) != rows-1 || len(keys) != rows-1 || keys[fmt.Sprint(damaged)] {
		t.Errorf("got %d events with %d keys, want each but the damaged one once", len(messages), len(keys))
	}
}

func TestAStopEndsALargeAnswer(t *testing.T) {
	t.Parallel()
	const rows, wanted = 100_000, 10_000
	r := newRemote(t, sharedPostgres(t), 1, brokers.Webhook)
	r.setUp(site.Keys{})
	r.insert(rows, 0)
	replay := exec.CommandContext(t.Context(), site.Binary(t), append(strings.Fields(printRows), "--config", r.Path)...)
	replay.Env = append([]string{"SITE_ADMIN=" + servers.HeldAddr(t)}, r.Env...)
	replay.Stderr = t.Output()
	stdout, err := replay.StdoutPipe()
	r.Check(err)
	r.Check(replay.Start())
	printed := 0
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		printed++
		if printed == wanted {
			r.Check(replay.Process.Signal(os.Interrupt))
		}
	}
	if err := replay.Wait(); err == nil || printed < wanted || printed > 2*wanted {
		t.Errorf("got %d rows and the error %v, want an interruption soon after %d", printed, err, wanted)
	}
	r.AwaitQuery("0", "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'walferry'")
}
