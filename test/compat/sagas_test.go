package compat

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

// sagaEffects has what each saga of testdata/service must have done at its end, in this order.
var sagaEffects = map[string]string{
	"ended":    "reserve, charge #ended, ship #ended, confirm, completed #ended",
	"waiting":  "reserve, charge #waiting, ship #waiting, confirm, completed #waiting",
	"rejected": "reserve, charge #rejected, refund #rejected, release, compensated #rejected",
	"answered": "reserve, charge #answered, ship #answered, confirm, completed #answered",
	"overdue":  "reserve, release, compensated",
	"new":      "reserve, charge #new, ship #new, confirm, completed #new",
}

var sagaIDs = slices.Sorted(maps.Keys(sagaEffects))

// overdueButCompleted has the effects of the saga overdue if its coordinator sends timeout notices.
const overdueButCompleted = "reserve, charge #overdue, ship #overdue, confirm, completed #overdue"

// shop is a deployment for the sagas of testdata/service.
type shop struct{ deployment }

// newShop creates the tables by the statements of a release.
func newShop(w *world, schema string) shop {
	s := shop{w.onJetStream()}
	s.routing = `topic: "outbox.event.{aggregatetype}"`
	s.outbox = "headers: {type: type, tenant: tenant}"
	s.exec("drop table outbox; create schema coordinator; create schema participant")
	s.exec(schema)
	s.exec("alter table outbox add n bigserial; create table effects (n serial, saga text, what text)")
	return s
}

// call runs a command of the service that needs only the database.
func (w *world) call(v *version, command string, args ...string) string {
	w.Helper()
	return w.startService(v, append([]string{command, w.dsn}, args...)...).exits(0).Stdout()
}

func (s shop) coordinate(v *version) *process { return s.startService(v, "coordinate", s.dsn, s.url) }

func (s shop) participate(v *version, types ...string) *process {
	return s.startService(v, append([]string{"participate", s.dsn, s.url}, types...)...)
}

func (s shop) effects(id string) string {
	return s.text("select coalesce(string_agg(what, ', ' order by n), '') from effects where saga = $1", id)
}

// awaitMessage waits until the outbox has a message of a saga.
func (s shop) awaitMessage(p *process, id, eventType, step string) {
	s.Helper()
	const query = "select exists (select from outbox where aggregateid = $1 and type = $2 and payload->>'step' = $3)::text"
	p.await(eventType+" of "+id, func() bool { return s.text(query, id, eventType, step) == "true" })
}

// begin lets a release leave each saga in the state that its ID names, two barriers without a coordinator, and
// three timers.
func (s shop) begin(old *version) {
	s.ok(old, "init")
	bridge := s.run(old, "streaming")
	coordinator := s.coordinate(old)
	participant := s.participate(old, "stock", "payment", "shipping")
	s.call(old, "start", "ended")
	coordinator.await("the end of a saga", func() bool { return strings.Contains(s.effects("ended"), "completed") })
	participant.stop().exits(0)

	participant = s.participate(old, "stock", "payment")
	s.call(old, "start", "waiting", "rejected")
	s.awaitMessage(coordinator, "waiting", "purchase.ship.do", "ship")
	s.awaitMessage(coordinator, "rejected", "purchase.ship.do", "ship")
	participant.stop().exits(0)

	participant = s.participate(old, "stock")
	s.call(old, "start", "answered")
	s.awaitMessage(coordinator, "answered", "purchase.charge.do", "charge")
	coordinator.stop().exits(0)
	participant.stop().exits(0)

	participant = s.participate(old, "stock", "payment")
	s.awaitMessage(participant, "answered", "purchase.reply", "charge")
	participant.stop().exits(0)
	bridge.stop().exits(0)

	// This reply stays in the outbox. At the broker, it could reach the next coordinator before the timeout.
	s.call(old, "start", "overdue")
	s.catchUp(old).exits(0)
	participant = s.participate(old, "stock", "payment")
	s.awaitMessage(participant, "overdue", "purchase.reply", "reserve")
	participant.stop().exits(0)

	s.call(old, "start", "new")
	s.call(old, "barrier", "do", "paid")
	s.call(old, "barrier", "undo", "withdrawn")
	s.call(old, "schedule")
}

// finish runs the sagas that begin has left to their ends.
func (s shop) finish(coordinating, participating *version) {
	s.exec("update coordinator.saga_instances set due_at = now() where id = 'overdue'")
	coordinator := s.coordinate(coordinating)
	effects := maps.Clone(sagaEffects)
	if coordinating.isAtLeast(fifth) { // its timeout notice follows the reply
		s.awaitMessage(coordinator, "overdue", "purchase.timeout", "reserve")
		effects["overdue"] = overdueButCompleted
	} else {
		s.awaitMessage(coordinator, "overdue", "purchase.reserve.undo", "reserve")
	}
	s.checkTimers(coordinator)

	s.run(today, "streaming")
	participant := s.participate(participating, "stock", "payment", "shipping")
	const unfinished = `select count(*)::text from coordinator.saga_instances
		where state in ('running', 'compensating')`
	coordinator.await("the end of all sagas", func() bool {
		if failed := coordinator.Stderr() + participant.Stderr(); strings.Contains(failed, "saga: handle") {
			s.Fatalf("a message is not handled: %s", failed)
		}
		return s.text(unfinished) == "0"
	})
	for id, want := range effects {
		if got := s.effects(id); got != want {
			s.Errorf("saga %s: got the effects %q, want %q", id, got, want)
		}
	}
	const withoutTenant = `select count(*)::text from outbox
		where type <> 'purchase.reply' and tenant is distinct from 'acme'`
	if got := s.text(withoutTenant); got != "0" {
		s.Errorf("got %s commands or reminders without the header of their start, want none", got)
	}
	contains(s.T, s.call(coordinating, "start", "ended"), "ended false")
	s.checkBarriers(participating)
}

func (s shop) checkTimers(coordinator *process) {
	s.Helper()
	fires := func(name string, want ...string) {
		const reminders = `select coalesce(string_agg(concat_ws(' ', aggregateid, type, payload), '; ' order by n), '')
			from outbox where aggregatetype = 'reminder'`
		coordinator.await("the timer "+name, func() bool { return strings.Contains(s.text(reminders), name) })
		if got := s.text(reminders); got != strings.Join(want, "; ") {
			s.Errorf("got the events %q of timers, want %q", got, want)
		}
	}
	const due, hourly = `due Remind {"timer": "due"}`, `hourly Remind {"timer": "hourly"}`
	fires("due", due)
	s.exec("update coordinator.saga_timers set due_at = now() where name = 'hourly'")
	fires("hourly", due, hourly)
	const future = "select array(select name from coordinator.saga_timers where due_at > now() order by name)::text"
	if got := s.text(future); got != "{hourly,later}" {
		s.Errorf("got the timers %s, want hourly and later", got)
	}
}

func (s shop) checkBarriers(v *version) {
	s.Helper()
	contains(s.T, s.call(v, "barrier", "do", "paid", "withdrawn"), `paid done "#paid"`, `withdrawn undone ""`)
	s.call(v, "barrier", "undo", "paid")
	for id, want := range map[string]string{"paid": "charge #paid, refund #paid", "withdrawn": ""} {
		if got := s.effects(id); got != want {
			s.Errorf("barrier %s: got the effects %q, want %q", id, got, want)
		}
	}
}

// The services of a saga are upgraded one at a time.
func TestSagasOfAReleaseFinish(t *testing.T) {
	eachReleaseFrom(t, fourth, func(t *testing.T, old *version) {
		for name, upgrade := range map[string]struct{ coordinator, participant *version }{
			"new coordinator": {today, old},
			"new participant": {old, today},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				w := newWorld(t)
				s := newShop(w, w.call(old, "schema"))
				s.begin(old)
				s.finish(upgrade.coordinator, upgrade.participant)
			})
		}
	})
}

// A release takes over the tables, while a timeout notice and commands with deadlines are on their way.
func TestSagasFinishAfterARollback(t *testing.T) {
	eachReleaseFrom(t, fourth, func(t *testing.T, old *version) {
		w := newWorld(t)
		s := newShop(w, w.call(today, "schema"))
		s.ok(today, "init")
		s.call(today, "start", "new", "overdue")
		const expire = "update coordinator.saga_instances set due_at = now() where id = 'overdue'"
		s.exec(expire)
		coordinator := s.coordinate(today)
		s.awaitMessage(coordinator, "overdue", "purchase.timeout", "reserve")
		coordinator.stop().exits(0)

		coordinator = s.coordinate(old)
		effects := maps.Clone(sagaEffects)
		if old == fourth { // it compensates at its first timeout
			s.exec(expire)
			s.awaitMessage(coordinator, "overdue", "purchase.reserve.undo", "reserve")
		} else {
			effects["overdue"] = overdueButCompleted
		}
		s.run(today, "streaming")
		s.participate(old, "stock", "payment", "shipping")
		for _, id := range []string{"new", "overdue"} {
			coordinator.await("the end of "+id, func() bool { return s.effects(id) == effects[id] })
		}
		if failed := coordinator.Stderr(); strings.Contains(failed, "saga: handle") {
			t.Errorf("a message is not handled: %s", failed)
		}
	})
}

// Both versions coordinate, and the fourth release gets the timeout notice. It skips the notice, and today's next timeout sends another.
func TestSagaSurvivesANoticeThatAReleaseGets(t *testing.T) {
	onlyRelease(t, fourth, func(t *testing.T, old *version) {
		w := newWorld(t)
		s := newShop(w, w.call(today, "schema"))
		s.ok(today, "init")
		s.call(today, "start", "waiting")
		bridge := s.run(today, "streaming")
		coordinator := s.coordinate(today)
		participant := s.participate(old, "stock")
		s.awaitMessage(coordinator, "waiting", "purchase.charge.do", "charge")
		bridge.stop().exits(0)
		const expire = "update coordinator.saga_instances set due_at = now() where id = 'waiting'"
		s.exec(expire)
		s.awaitMessage(coordinator, "waiting", "purchase.timeout", "charge")
		coordinator.stop().exits(0)

		earlier := s.coordinate(old)
		s.run(today, "streaming")
		s.call(today, "start", "new") // its reply follows the notice
		s.awaitMessage(earlier, "new", "purchase.charge.do", "charge")
		earlier.stop().exits(0)
		if failed := earlier.Stderr(); strings.Contains(failed, "saga: handle") {
			t.Errorf("a message is not handled: %s", failed)
		}
		const commands = "select count(*)::text from outbox where aggregateid = 'waiting' and type = 'purchase.charge.do'"
		if got := s.text(commands); got != "1" {
			t.Fatalf("got %s commands before the next timeout, want 1", got)
		}

		s.exec(expire)
		coordinator = s.coordinate(today)
		coordinator.await("the repeat of the command", func() bool { return s.text(commands) == "2" })
		participant.stop().exits(0)
		s.participate(old, "stock", "payment", "shipping")
		coordinator.await("the end of the saga", func() bool { return s.effects("waiting") == sagaEffects["waiting"] })
	})
}
