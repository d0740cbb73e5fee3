package compat

import (
	"slices"
	"time"
)

// parcels is a world in which one version moves the sagas of testdata/parcel, message by message.
type parcels struct {
	*world
	v *version
}

// newParcels creates the tables by the statements of a release.
func newParcels(w *world, v *version, schema string) parcels {
	w.exec("drop table outbox")
	w.exec(schema)
	w.exec("alter table outbox add n bigserial")
	return parcels{w, v}
}

// do runs a command of the program, and returns its standard output.
func (p parcels) do(command, argument string, flags ...string) string {
	p.Helper()
	args := slices.Concat(flags, []string{p.dsn, command, argument})
	return launch(p.T, must(p.v.program("parcel"))(p.T), p.dir, args...).exits(0).Stdout()
}

// parcelMessage is a row of the outbox.
type parcelMessage struct {
	ID, Type string
	Payload  struct {
		To       string
		Deadline time.Time
	}
}

// last returns the latest message of a saga.
func (p parcels) last(id string) parcelMessage {
	p.Helper()
	const query = "select to_json(outbox)::text from outbox where aggregateid = $1 order by n desc limit 1"
	return parseJSON[parcelMessage](p.T, p.text(query, id))
}

// handleLast gives the latest message of a saga to its handler, and returns the message that is the latest then.
func (p parcels) handleLast(id string, flags ...string) parcelMessage {
	p.Helper()
	p.do("handle", p.last(id).ID, flags...)
	return p.last(id)
}

// timeOut ends the wait of a saga, whose coordinator then writes a notice.
func (p parcels) timeOut(id string) {
	p.Helper()
	p.exec("update saga_instances set due_at = now() where id = $1", id)
	p.do("tick", "")
}

// backdateProgress moves a time in the progress of a saga an hour back.
func (p parcels) backdateProgress(id, member string) {
	p.Helper()
	p.exec(`update saga_instances
		set progress = jsonb_set(progress::jsonb, array[$2::text], to_jsonb((progress->>$2::text)::timestamptz - interval '1h'))
		where id = $1`, id, member)
}

// isIn requires that a saga is in a state.
func (p parcels) isIn(id, state string) {
	p.Helper()
	hasValues(p.T, p.do("show", id), ".state", `"`+state+`"`)
}

// hasType requires that a message has a type.
func (p parcels) hasType(m parcelMessage, want string) {
	p.Helper()
	if m.Type != want {
		p.Fatalf("got the message %+v, want the type %s", m, want)
	}
}

// hasTimeLeft requires that the deadline of a command is at most that far away, and not much nearer.
func (p parcels) hasTimeLeft(m parcelMessage, want time.Duration) {
	p.Helper()
	if got := time.Until(m.Payload.Deadline); got > want || got < want-10*time.Minute {
		p.Errorf("got a deadline in %s, want it in %s", got, want)
	}
}
