package services

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/outbox"
)

// protocolTurn is one request to a [participant].
type protocolTurn struct {
	sql       string // runs first
	behaviour string // of the step's functions: reject, wait, error or fail
	send      string // STEP.ACTION, tick, wake or maintain
	with      jsonMembers
	value     string // replaces the whole command
	header    string // an additional one
	last      bool   // the consumer gives the command up if this attempt fails
	copies    int    // that arrive at the same time
	want      string // the calls that are committed, the replies, and the outcome
}

// jsonMembers replace those of a command. nil removes a member.
type jsonMembers map[string]any

const (
	tripStart  = "2020-03-01T09:30:00.125Z"
	otherStart = "2020-03-01T09:30:00.126Z"
)

// protocolCases has a case for each rule of saga/PROTOCOL.md.
func protocolCases() map[string][]protocolTurn {
	const (
		receipt  = ` {"Receipt":"r"}`
		done     = "do: done" + receipt
		held     = "do: held" + receipt
		makeDue  = "UPDATE saga_barriers SET due_at = now() WHERE due_at IS NOT NULL"
		makeOld  = "UPDATE saga_barriers SET updated_at = now() - interval '91 days'"
		failedDo = "do: failed; dead letter"
	)
	take := protocolTurn{send: "take.do", want: "called do; " + done}
	hold := protocolTurn{send: "hold.do", want: "called do; " + held}
	wait := protocolTurn{send: "take.do", behaviour: "wait"}
	late := jsonMembers{"deadline": "2020-03-01T09:31:00Z"}
	retriable := jsonMembers{"kind": "retriable"}
	other := jsonMembers{"started": otherStart}
	repeatable := jsonMembers{"accepts": []string{"given_up"}}
	question := jsonMembers{"accepts": []string{"other", "waiting"}, "asked": otherStart}
	return map[string][]protocolTurn{
		"a repeat gets the stored reply": {take, {send: "take.do", want: done}},
		"copies at the same time":        {{send: "take.do", copies: 4, want: "called do" + strings.Repeat("; "+done, 4)}},
		"a reply has the address of its command": {
			{send: "take.do", with: jsonMembers{"to": "agency"}, want: "called do; " + done + " to agency"},
			{send: "take.do", with: jsonMembers{"to": "other"}, want: done + " to other"},
		},
		"undo gets the stored data": {
			take,
			{send: "take.undo", want: "called undo r; undo: undone"},
			{send: "take.undo", want: "undo: undone"},
			{send: "take.do", want: "do: undone"},
		},
		"undo blocks a late do": {{send: "take.undo", want: "undo: undone"}, {send: "take.do", want: "do: undone"}},
		"a rejection is rolled back": {
			{send: "take.do", behaviour: "reject", want: "do: rejected sold out"},
			{send: "take.do", want: "do: rejected sold out"},
			{send: "take.undo", want: "undo: undone"},
		},
		"a rejection after the pivot is not final": {
			{send: "ship.do", with: retriable, behaviour: "reject", want: "do: rejected sold out"},
			{send: "ship.do", with: retriable, want: "called do; " + done},
		},
		"errors are rolled back": {
			{send: "take.do", behaviour: "error", want: "retry"},
			{send: "take.do", behaviour: "fail", want: failedDo},
			take,
			{send: "take.undo", behaviour: "error", want: "retry"},
			{send: "take.undo", behaviour: "reject", want: "undo: failed; dead letter"},
			{send: "take.undo", want: "called undo r; undo: undone"},
		},
		"a command is given up": {
			{send: "take.do", behaviour: "error", with: repeatable, want: "retry"},
			{send: "take.do", behaviour: "error", last: true, want: "dead letter"},
			{send: "take.do", behaviour: "error", with: repeatable, last: true, want: "do: given_up; dead letter"},
			{send: "take.do", behaviour: "fail", with: repeatable, last: true, want: failedDo},
			take,
			{send: "take.undo", behaviour: "error", with: repeatable, last: true, want: "undo: given_up; dead letter"},
		},
		"a step without an undo": {
			{send: "ship.do", want: failedDo},
			{send: "ship.do", with: jsonMembers{"kind": "pivot"}, want: "called do; " + done},
			{send: "ship.undo", want: "undo: failed; dead letter"},
		},
		"an ID is used again": {
			take,
			{send: "take.do", with: other, want: failedDo},
			{send: "take.undo", with: other, want: "undo: failed; dead letter"},
			{send: "take.do", with: jsonMembers{"started": "2020-03-01T10:30:00.125+01:00"}, want: done},
		},
		"the barrier is lost": {
			{send: "take.undo", with: jsonMembers{"ran": true}, want: "undo: failed; dead letter"},
			{send: "hold.confirm", want: "confirm: failed; dead letter"},
		},
		"the barrier is of a later release": {take, {sql: "UPDATE saga_barriers SET version = 2", send: "take.undo", want: "retry"}},
		"an old barrier is deleted": {
			take,
			{send: "maintain"},
			{send: "take.do", want: done},
			{sql: makeOld, send: "maintain"},
			{send: "take.do", want: failedDo},
			{send: "take.undo", want: "undo: failed; dead letter"},
			{send: "take.do", with: other, want: "called do; " + done},
		},
		"an old hold is kept": {hold, {sql: makeOld, send: "maintain"}, {send: "hold.confirm", want: "called confirm r; confirm: confirmed"}},
		"an old wait is deleted": {
			wait,
			{sql: makeOld + ";" + makeDue, behaviour: "wait", send: "tick"},
			{send: "maintain"},
			{send: "take.do", want: failedDo},
		},
		"a waiting step is older than the horizon": {
			wait,
			{sql: "INSERT INTO saga_horizons VALUES ('trip', now())", send: "take.do", want: "called do; " + done},
		},
		"a waiting step fails": {wait, {sql: makeDue, behaviour: "fail", send: "tick", want: "do: failed"}, {sql: makeDue, send: "tick"}, take},
		"a hold is confirmed": {
			hold,
			{send: "tick"},
			{send: "hold.do", want: held},
			{send: "hold.confirm", want: "called confirm r; confirm: confirmed"},
			{send: "hold.confirm", want: "confirm: confirmed"},
			{sql: makeDue, send: "tick"},
			{send: "hold.undo", want: "called undo r; undo: undone"},
		},
		"a hold is released": {hold, {send: "hold.undo", want: "called release r; undo: undone"}, {send: "hold.confirm", want: "confirm: undone"}},
		"a hold expires": {
			hold,
			{sql: makeDue, send: "tick", want: "called release r; expired"},
			{send: "hold.confirm", want: "confirm: expired"},
			{send: "hold.undo", want: "undo: undone"},
		},
		"a confirm finds the hold expired": {hold, {sql: makeDue, send: "hold.confirm", want: "called release r; confirm: expired"}},
		"a release fails": {
			hold,
			{sql: makeDue, behaviour: "error", send: "tick"},
			{send: "hold.confirm", want: "called release r; confirm: expired"},
		},
		"the deadline has passed": {
			{send: "take.do", with: late},
			{send: "take.do", with: jsonMembers{"deadline": "2999-01-01T00:00:00.123456789Z"}, want: "called do; " + done},
			{send: "take.do", with: late, want: done},
		},
		"a replay is skipped": {
			{send: "take.do", header: "walferry-replay-id"},
			{send: "take.do", header: "consume-group"},
			take,
			{send: "take.undo", header: "walferry-replay-id"},
		},
		"a waiting step is due": {
			wait,
			{send: "tick"},
			{sql: makeDue, behaviour: "wait", send: "tick"},
			{sql: makeDue, behaviour: "error", send: "tick"},
			{sql: makeDue, send: "tick", want: "called do; " + done},
			{sql: makeDue, send: "tick"},
		},
		"a waiting step is woken": {
			{send: "wake"},
			wait,
			{send: "tick"},
			{send: "wake"},
			{send: "tick", behaviour: "reject", want: "do: rejected sold out"},
			{send: "wake"},
			{send: "tick"},
		},
		"a waiting step is asked": {
			wait,
			{send: "take.do", behaviour: "wait", with: question, want: "do: waiting asked " + otherStart},
			{send: "take.do", behaviour: "wait", with: jsonMembers{"accepts": []string{"other"}}},
			{send: "take.do", with: question, want: "called do; " + done + " asked " + otherStart},
		},
		"a step is asked before it waits": {{send: "take.do", behaviour: "wait", with: question, want: "do: waiting asked " + otherStart}},
		"a hold is not woken":             {hold, {send: "wake"}, {send: "tick"}},
		"a waiting step has no limit":     {wait, {send: "take.do", with: late, want: "called do; " + done}},
		"a waiting step is undone":        {wait, {send: "take.undo", want: "undo: undone"}, {sql: makeDue, send: "tick"}},
		"unknown data stays": {{
			send: "take.do",
			with: jsonMembers{"later": 1, "data": json.RawMessage(`{"Lines":[{"SKU":"a","Kg":0.10000000000000000001,"No":9007199254740993}],"x":null}`)},
			want: `called do; do: done {"Lines":[{"Bin":"7","Kg":0.10000000000000000001,"No":9007199254740993,"SKU":"a"}],"Receipt":"r"}`,
		}},
		"nothing changes": {{send: "take.do", with: jsonMembers{"data": jsonMembers{"Receipt": "r"}}, want: "called do; do: done"}},
		"too much data":   {{send: "take.do", with: jsonMembers{"data": jsonMembers{"x": strings.Repeat("x", 256<<10-10)}}, want: failedDo}},
		"other types":     {{send: "other.do"}, {send: "take.other"}},
		"unreadable commands": {
			{send: "take.do", value: "secret", want: failedDo},
			{send: "take.do", value: `["secret"]`, want: failedDo},
			{send: "take.do", with: jsonMembers{"version": 2}, want: failedDo},
			{send: "take.do", with: jsonMembers{"saga": "other"}, want: failedDo},
			{send: "take.do", with: jsonMembers{"step": "hold"}, want: failedDo},
			{send: "take.do", with: jsonMembers{"action": "undo"}, want: failedDo},
			{send: "take.do", with: jsonMembers{"id": ""}, want: failedDo},
			{send: "take.do", with: jsonMembers{"id": "\x00"}, want: failedDo},
			{send: "take.do", with: jsonMembers{"id": strings.Repeat("é", 128)}, want: failedDo},
			{send: "take.do", with: jsonMembers{"started": nil}, want: failedDo},
			{send: "take.do", with: jsonMembers{"started": "2020-03-01T09:30:00"}, want: failedDo},
			{send: "take.do", with: jsonMembers{"deadline": "secret"}, want: failedDo},
			{send: "take.do", with: jsonMembers{"kind": "secret"}, want: failedDo},
			{send: "take.do", with: jsonMembers{"data": nil}, want: failedDo},
			{send: "take.do", with: jsonMembers{"data": "secret"}, want: failedDo},
			take,
		},
	}
}

func (turn protocolTurn) request(t *testing.T) participantRequest {
	step, action, isCommand := strings.Cut(turn.send, ".")
	if !isCommand {
		return participantRequest{Call: turn.send, Key: "42"}
	}
	command := jsonMembers{
		"version": 1, "saga": "trip", "id": "42", "started": tripStart, "step": step, "action": action, "kind": "compensable", "data": jsonMembers{},
	}
	maps.Copy(command, turn.with)
	maps.DeleteFunc(command, func(_ string, value any) bool { return value == nil })
	value, err := json.Marshal(command)
	must(t, err)
	headers := map[string]string{"id": outbox.NewID().String(), "eventType": "trip." + turn.send}
	if turn.header != "" {
		headers[turn.header] = "outbox.event.agency"
	}
	call := "handle"
	if turn.last {
		call = "last attempt"
	}
	return participantRequest{Call: call, Key: "42", Value: cmp.Or(turn.value, string(value)), Headers: headers}
}

// play returns what the turn has caused, in the notation of want.
func (turn protocolTurn) play(t *testing.T, db *database, serve participant) string {
	db.exec("DELETE FROM calls; DELETE FROM outbox; " + turn.sql)
	db.exec("UPDATE script SET behaviour = $1", turn.behaviour)
	outcome := serve(slices.Repeat([]participantRequest{turn.request(t)}, max(turn.copies, 1))...)

	rows, _ := db.conn.Query(t.Context(), "SELECT 'called ' || call FROM calls WHERE id = '42' ORDER BY n") // CollectRows returns the error
	effects, err := pgx.CollectRows(rows, pgx.RowTo[string])
	must(t, err)
	must(t, pgx.BeginFunc(t.Context(), db.conn, func(tx pgx.Tx) error {
		replies, err := newWriter(t, outbox.Config{}).Records(t.Context(), tx)
		for _, reply := range replies {
			effects = append(effects, turn.describe(t, reply))
		}
		return err
	}))
	if outcome != "" {
		effects = append(effects, outcome)
	}
	return strings.Join(effects, "; ")
}

// describe checks what all replies have in common, and returns the rest.
func (turn protocolTurn) describe(t *testing.T, record outbox.Record) string {
	var reply struct {
		Version                                int
		Started                                time.Time
		Saga, ID, Step, Action, Result, Reason string
		To, Asked                              string
		Changes                                json.RawMessage
	}
	must(t, json.Unmarshal(record.Value, &reply))
	equal(t, "topic", record.Topic, "outbox.event.trip")
	equal(t, "key", string(record.Key), "42")
	equal(t, "type", record.Headers["eventType"], "trip.reply")
	equal(t, "version", reply.Version, 1)
	equal(t, "saga and ID", reply.Saga+" "+reply.ID, "trip 42")
	if step, _, isCommand := strings.Cut(turn.send, "."); isCommand {
		equal(t, "step", reply.Step, step)
	}
	if unreadable := reply.Result == "failed" && reply.Started.IsZero(); !unreadable {
		want := map[bool]string{false: tripStart, true: otherStart}[turn.with["started"] == otherStart]
		equal(t, "started", reply.Started.UTC().Format(time.RFC3339Nano), want)
	}
	if reply.Result == "failed" || reply.Result == "given_up" { // each language has its own words
		equal(t, "a reason without data", reply.Reason != "" && !strings.Contains(reply.Reason, "secret"), true)
		reply.Reason = ""
	}
	description := strings.TrimSpace(reply.Result + " " + reply.Reason + string(reply.Changes))
	if reply.To != "" {
		description += " to " + reply.To
	}
	if reply.Asked != "" {
		description += " asked " + reply.Asked
	}
	return strings.TrimPrefix(reply.Action+": "+description, ": ")
}
