package oncall

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestAReloadDoesNotEndAPause(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		p := d.Run()
		p.AwaitState("streaming")
		d.Do(0, "pause")
		p.AwaitState("paused")
		if got := statusOf(p).Progress; got.Is(flow.Flowing) {
			d.T.Errorf("got %+v during a pause", got)
		}
		d.configure(d.entry("drain_timeout: 1m", ""))
		p.Reload("applied")
		p.AwaitState("paused")
		d.rest = strings.Replace(d.rest, "$NAME.checkpoints", `""`, 1)
		d.configure(d.entry("", ""))
		p.Reload("failed")
		p.AwaitOutput("is paused, and the new configuration would end that")
		awaitText(d.T, p, "/", "the last reload of pid ", "would end that", "Paused")
	}, onKafka)
}

func TestStatusNamesAGapWithoutABridge(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		d.write("order", "a", "1")
		d.Do(0, "status", "unknown", "no walferry reads the slot")
		d.Exec("SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())", d.Name)
		d.AwaitDo(1, "status", "there is a gap", "walferry repair")
	}, onKafka)
}

func TestARenameHidesNoGap(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		d.configure(strings.Replace(d.entry("", ""), "table: outbox", "table: 'public.outbox*'", 1))
		p := d.Run()
		p.AwaitState("streaming")
		d.Exec(`ALTER PUBLICATION p DROP TABLE outbox;
			INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'a', 'placed', '1');
			ALTER PUBLICATION p ADD TABLE outbox;
			ALTER TABLE outbox RENAME TO outbox_new`)
		p.AwaitOutput("public.outbox_new was taken out of the publication and put back")
		p.Kill()
		d.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", d.Name)

		d.configure(strings.Replace(d.entry("", ""), "table: outbox", "table: outbox_new", 1))
		d.Do(67, "prune --keep 1h", "taken out of the publication")
		d.Do(1, "doctor", "taken out of the publication")
		p = d.Run()
		p.AwaitOutput("taken out of the publication")
		p.Kill()
		d.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", d.Name)
		d.Do(0, "recover")
		d.awaitEvents(1)
		d.Run().AwaitState("streaming")
	}, inFile)
}

func TestStatusNamesAStallWithoutABridge(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		p := d.Run()
		d.write("order", "a", "1")
		d.awaitEvents(1)
		d.AwaitQuery("true", "SELECT total_txns > 0 FROM pg_stat_replication_slots WHERE slot_name = $1", d.Name)
		p.Stop()
		d.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", d.Name)
		d.write("order", "a", "2")
		d.Exec(`UPDATE walferry_state.checkpoints
			SET value = convert_to(jsonb_set(convert_from(value, 'UTF8')::jsonb, '{time}', to_jsonb(now() - interval '61 s'))::text, 'UTF8')
			WHERE position('"system_id"' IN value) > 0`)
		d.AwaitDo(1, "status", "no walferry reads the slot, and its checkpoint is")
	}, inFile)
}

func TestTheHolderOfALockIsNamed(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		p := d.Run()
		p.AwaitState("streaming")
		conn := d.Connect()
		_, err := conn.Exec(d.T.Context(), "BEGIN; LOCK outbox")
		d.Check(err)
		for _, p := range []*site.Process{p, d.Run()} {
			site.Await(d.T, "the pid", func() error {
				if got := statusOf(p).Progress; got == nil || !strings.Contains(got.Reason, fmt.Sprint("is locked by pid ", conn.PgConn().PID())) {
					return fmt.Errorf("got %+v", got)
				}
				return nil
			})
		}
	}, polled)
}
