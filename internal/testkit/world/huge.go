package world

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/memory"
)

// HugeRSS is what walferry may take beside values of any size that are no events, or can never be.
const HugeRSS = 64 << 20

// HugeWorld publishes all tables, one of which is no outbox.
func HugeWorld(t *testing.T, admin string, edit func(*config.Config)) *World {
	t.Helper()
	w := Bare(t, admin, "", edit)
	w.Exec(`CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, notes text, type text, payload text);
		CREATE TABLE other (id int PRIMARY KEY, data text); ALTER TABLE other REPLICA IDENTITY FULL;
		CREATE PUBLICATION walferry FOR ALL TABLES`)
	w.Setup()
	return w
}

// Small writes an event that arrives in any case.
func (pg Postgres) Small() []Content {
	pg.w.T.Helper()
	return pg.w.Emit("INSERT INTO outbox VALUES (gen_random_uuid()::text, 'order', 'k', NULL, 'T', '1')" + Returning)
}

// WriteHuge writes what is no event, or has what no record needs, and returns the events between.
func (pg Postgres) WriteHuge(size int) []Content {
	pg.w.T.Helper()
	want := pg.Small()
	for _, sql := range []string{
		"SELECT pg_logical_emit_message(true, 'audit', repeat('x', $1))",
		"SELECT pg_logical_emit_message(false, 'outbox', repeat('x', $1))",
		"SELECT pg_logical_emit_message(true, repeat('x', $1), '')",
		"INSERT INTO other VALUES (1, repeat('x', $1))",
		"UPDATE other SET id = 2 WHERE $1 > 0",
		"DELETE FROM other WHERE $1 > 0",
	} {
		pg.w.Exec(sql, size)
		want = Concat(want, pg.Small())
	}
	want = Concat(want, pg.w.Emit("INSERT INTO outbox VALUES ('with notes', 'order', 'k', repeat('x', $1), 'T', '2')"+Returning, size))
	pg.w.Exec(`SELECT pg_logical_emit_message(true, 'outbox', '{"notes":["' || repeat('x', $1) || '"],"id":"message","aggregatetype":"order","aggregateid":"k","payload":3}')`, size)
	return append(want, Content{ID: "message", Key: "k", Value: "3"})
}

// HaltOnHuge writes an event with id huge, key k and a payload of some bytes, more than a record may have. Walferry must halt there,
// say how large it is, and have taken no memory for it, nor for what comes before. The event's position is returned.
func (cmds Commands) HaltOnHuge(sql string, size, payload int) string {
	cmds.w.T.Helper()
	cmds.w.Exec(sql, size)
	path, began := cmds.w.ConfigFile(""), time.Now()
	c, peak := Walferry(cmds.w.T, "run", "--until-lsn", cmds.w.Postgres().WALEnd(), "--config", path), int64(0)
	AwaitWithin(cmds.w.T, 8*Patience, "walferry to halt", func() error {
		peak = max(peak, memory.HighWater(c.Cmd.Process.Pid))
		select {
		case <-c.Done:
			return nil
		default:
			return errors.New("it runs")
		}
	})
	c.Exit(65)
	cmds.w.T.Logf("%s: peak RSS %.1f MB beside %d MB, in %s", cmds.w.Cfg.Delivery, float64(peak)/1e6, size/1e6, time.Since(began).Round(time.Millisecond))
	if peak == 0 || peak > HugeRSS {
		cmds.w.T.Errorf("%s: peak RSS %d bytes, want at most %d", cmds.w.Cfg.Delivery, peak, HugeRSS)
	}
	shown, _ := Walferry(cmds.w.T, "dlq", "show", "--config", path).Exit(0)
	position := regexp.MustCompile(`halted before event (\S+) at `).FindStringSubmatch(shown)
	if reason := fmt.Sprintf("the record has %d bytes", payload+len("huge")+len("k")); position == nil || !strings.Contains(shown, reason) || !strings.Contains(shown, `"huge"`) {
		cmds.w.T.Fatalf("show does not say that %s:\n%s", reason, shown)
	}
	return position[1]
}
