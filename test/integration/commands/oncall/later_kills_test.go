//go:build prometheus

package oncall

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// recordPruning notes how long after its due time each row is deleted.
const recordPruning = `CREATE TABLE pruned (age interval);
	CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS
		'BEGIN INSERT INTO public.pruned SELECT clock_timestamp() - due_at FROM gone; RETURN NULL; END';
	CREATE TRIGGER note AFTER DELETE ON outbox_later REFERENCING OLD TABLE AS gone EXECUTE FUNCTION note()`

func TestDelayedEventsWithKills(t *testing.T) {
	const (
		events  = 50000 // so many become due, and as many again wait beyond the test
		changed = 100
		kills   = 4
	)
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{})
	r := followLaterRecipe(site.On(t, pg))
	r.Exec(recordPruning)
	m := startMonitor(t, time.Second)
	r.Check(m.Scrape("walferry", r.admin))

	waiting := r.scheduleIn(slices.Repeat([]time.Duration{30 * time.Minute}, events)...)
	delays := make([]time.Duration, events)
	for i := range delays { // 1,250 events share each time
		delays[i] = time.Duration(10+i*40/events) * time.Second
	}
	published := r.scheduleIn(delays...)
	withdrawn := r.scheduleIn(slices.Repeat([]time.Duration{30 * time.Second}, 2*changed)...)
	r.update(1, r.move, withdrawn[:changed]...)
	r.update(1, r.cancel, withdrawn[changed:]...)
	r.update(1, r.replace(r.move, "2 hours", "20 seconds"), waiting[:changed]...)
	published = append(published, waiting[:changed]...)
	due := r.dueTimes()

	for i := range kills {
		r.awaitPublishing()
		published = append(published, r.publishNow())
		r.bridge.Kill()
		if i == 1 {
			r.Check(pg.Kill())
			r.Check(pg.Start(t.Context()))
		}
		t.Logf("killed with %s rows marked", r.Query("SELECT count(sent_at) FROM outbox_later"))
		r.start()
	}
	r.AwaitQuery("0", unsentSoon)
	r.Do(0, "audit")
	r.AwaitQuery("true", "SELECT EXISTS (SELECT FROM pruned)") // by keep
	r.AwaitQuery("false", "SELECT EXISTS (SELECT FROM outbox_later WHERE due_at BETWEEN now() - interval '1 minute' AND now())")
	r.Do(0, "prune --database later --keep 1m")
	if got, want := r.Query("SELECT count(*) || ' ' || (min(age) >= '1 minute') FROM pruned"), fmt.Sprint(events+changed, true); got != want {
		t.Errorf("the number of pruned rows, and whether all were old enough: got %s, want %s", got, want)
	}
	records := r.expect(due, published...)
	t.Logf("%d events in %d records; %s rows wait; the youngest pruned row had been due for %s",
		len(published), records, r.Query("SELECT count(*) FROM outbox_later"), r.Query("SELECT min(age) FROM pruned"))
	r.Do(0, "status")
	r.expectNoAlert(m)
}

const unsentSoon = "SELECT count(*) FROM outbox_later WHERE sent_at IS NULL AND due_at < now() + interval '1 minute'"

// awaitPublishing waits until the bridge has marked another row, unless none is left.
func (r *laterRecipe) awaitPublishing() {
	r.AwaitQuery("true", "SELECT count = 0 OR count < "+r.Query(unsentSoon)+" FROM ("+unsentSoon+") unsent")
}

// expectNoAlert also fails for an alert that was only pending, because most need more time than a test has. Those of a kill must have ended.
func (r *laterRecipe) expectNoAlert(m *servers.Monitor) {
	for query, want := range map[string]int{
		`walferry_seconds_behind{database="later"} == 0`: 1,
		`ALERTS`: 0,
		`present_over_time(ALERTS{alertstate="firing"}[1h])`:                                                  0,
		`present_over_time(ALERTS{alertname!~"Walferry(Down|InstanceDown|DatabaseGone|NotReady|Blind)"}[1h])`: 0,
	} {
		got, err := m.Query(r.T.Context(), query)
		r.Check(err)
		if len(got) != want {
			r.T.Errorf("%s: got %v, want %d series", query, got, want)
		}
	}
}
