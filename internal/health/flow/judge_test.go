package flow

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/lib/hint"
)

type judgeCase struct {
	facts    Facts
	sentence string // the beginning of the verdict with its reason
	next     string // see describe
}

// describe returns a step as "SQL", "action", "action; command" or "command". An action is cut after two words.
func describe(s *Step) string {
	if s == nil {
		return ""
	}
	var parts []string
	if words := strings.Fields(s.Action); len(words) > 0 {
		parts = append(parts, strings.Join(words[:2], " "))
	}
	for _, part := range []string{s.SQL, s.Line()} {
		if part != "" {
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, "; ")
}

func halt(h Halt) Facts {
	h.Reason = "it\n broke"
	return Facts{Told: flowing(), Instance: &Instance{Halt: &h}}
}

func session(s Session) Facts {
	return Facts{Told: flowing(), Instance: &Instance{Leads: true, Session: &s}}
}

func ask(q Inquiry) Facts { return Facts{Inquiry: &q} }

func (f Facts) after(told *Judgement) Facts {
	f.Told = told
	return f
}

func (f Facts) withoutStore() Facts {
	f.NoStore = true
	return f
}

func (f Facts) withSlot() Facts {
	f.Slot = "s"
	return f
}

func (f Facts) failing() Facts {
	f.Instance.EventFails = true
	return f
}

const (
	repair    = "walferry repair --database shop"
	setUp     = "walferry init --database shop"
	acceptGap = "walferry init --accept-gap --database shop"
	afterMove = "if the; walferry init --backfill --accept-gap --database shop"
	doctor    = "walferry doctor --database shop"
	resume    = "walferry resume --database shop"
)

func instanceCases() map[string]judgeCase {
	wayOut := &hint.AroundWayOut{Before: "raise max_record. Otherwise "}
	poison := wayOut.With(hint.WayOut)
	expiring := stalled(Postgres, "it expires", action("raise idle_replication_slot_timeout"))
	dropped := Judge(Facts{Deployment: Deployment{Database: "shop"}, Watch: &Watch{Dropped: true}})
	return map[string]judgeCase{
		"a watch without an answer": {Facts{Watch: &Watch{Problem: "no\nanswer"}}, "unknown: no answer", ""},
		"a dropped slot":            {Facts{Watch: &Watch{Dropped: true}}, "halted: the slot is lost", repair},
		"the same, without a store": {
			ask(Inquiry{Look: Look{Invalidated: true}}).withSlot().withoutStore(),
			"halted: the slot is lost", "SELECT pg_catalog.pg_drop_replication_slot('s'); walferry init --no-backfill --database shop",
		},
		"the same, during a halt":    {halt(Halt{Hint: "correct it"}).after(dropped), "halted: the slot is lost", repair},
		"the same, after its repair": {session(Session{}).after(dropped), "unknown: the new slot", ""},

		"a halt that only a person can end": {halt(Halt{Hint: "correct the password"}), "halted: it broke", "correct the"},
		"a new deployment":                  {halt(Halt{Damage: NeverSetUp, Hint: "`walferry init` creates it"}), "halted", setUp},
		"a new table":                       {halt(Halt{Damage: Incomplete, Hint: "`walferry init` adds it"}), "halted", setUp},
		"a table that is gone":              {halt(Halt{Damage: Gone, NeedsMigration: true}), "halted", "run the; " + repair},
		"a publication that is gone":        {halt(Halt{Damage: Gone, Hint: "`walferry init` creates it"}), "halted", repair},
		"a gap":                             {halt(Halt{Damage: Gap, Hint: "`walferry repair` closes it"}), "halted", repair},
		"another cluster":                   {halt(Halt{OtherCluster: true, Hint: hint.Move}), "halted", afterMove},
		"its state, which a dump has moved": {halt(Halt{OtherCluster: true, Damage: Gone}), "halted", afterMove},
		"a gap without a store":             {halt(Halt{Damage: Gap, Hint: "`walferry repair` closes it"}).withoutStore(), "halted", acceptGap},
		"an alert about the slot in a halt": {halt(Halt{}).after(expiring), "stalled by postgres: it expires", "raise idle_replication_slot_timeout"},

		"a poison event": {halt(Halt{Hint: poison, Event: &Event{Advice: wayOut, Position: "1/1/0/2/0"}}), "halted", "walferry dlq add --database shop 1/1/0/2/0"},
		"one that only its row can keep": {
			halt(Halt{Hint: poison, Event: &Event{Advice: wayOut, Position: "p", WithoutPayload: true}}), "halted", "walferry dlq add --database shop p",
		},
		"one that nothing can keep": {
			halt(Halt{Hint: poison, Event: &Event{Advice: wayOut, Position: "p", WithoutPayload: true, NoRow: "it has no row"}}),
			"halted", "walferry dlq add --discard-payload --database shop p",
		},
		"one that is not at fault":      {halt(Halt{Hint: "delete the other topic", Event: &Event{Position: "p"}}), "halted", "delete the"},
		"one that Postgres cannot send": {halt(Halt{Event: &Event{Position: "p", Unsendable: true}}), "halted", "walferry dlq skip --database shop p"},

		"a halt that has ended": {session(Session{}).after(&Judgement{Verdict: Stalled, Side: Bridge, Cause: hasHalted}), "unknown: the halt has just ended", ""},

		"a standby without its store": {
			session(Session{FailingStore: "Kafka"}).after(stalled(Other, "it is held", action(readLog))), "stalled by store: Kafka is not", "walferry status --database shop",
		},
		"instances that take turns without it": {
			session(Session{FailingStore: "Kafka"}).after(stalled(Bridge, "none keeps it", action(readLog))), "stalled by store: Kafka is not", "walferry status --database shop",
		},
		"a session that works":   {session(Session{}), "flowing", ""},
		"a broker that refuses":  {session(Session{Blocked: "no queue"}), "stalled by broker: no queue", "correct that;"},
		"a broker that is quiet": {session(Session{WaitsFor: Broker}), "stalled by broker: the broker does not acknowledge", "repair the"},
		"an event that keeps failing": {
			session(Session{WaitsFor: Broker}).failing(), "stalled by broker", "repair the; walferry dlq show --database shop",
		},
		"a standby server":        {session(Session{WaitsFor: Standby, Why: "it is down"}), "stalled by standby_server: it is down", "start the"},
		"a session that failed":   {session(Session{Failure: "refused"}), "unknown: the last session has failed: refused", "if that"},
		"a pause that has begun":  {Facts{Told: flowing(), Instance: &Instance{Paused: true}}, "paused", resume},
		"a pause that has ended":  {session(Session{}).after(&Judgement{Verdict: Paused}), "unknown: the pause has just ended", ""},
		"an earlier release":      {Facts{Told: &Judgement{Verdict: Stalled, Side: Broker, Cure: "repair the broker"}}, "stalled by broker", "repair the"},
		"its verdict on the slot": {Facts{Told: &Judgement{Verdict: Stalled, SlotLost: true, Cure: "`walferry recover`"}}, "halted", repair},
	}
}

func commandCases() map[string]judgeCase {
	held := Look{Holder: "pid 7", Waits: true}
	polled := Look{Polls: true, Holder: "another", Waits: true}
	down := &Outage{Name: "NATS", Error: "refused"}
	byBroker := stalled(Broker, unacknowledged, action(repairBroker))
	byWalsender := stalled(Walsender, "it sends nothing", terminate("7"))
	haltedInstance := JudgeHalt(Deployment{}, &Halt{Reason: "it broke", Hint: "correct it"})
	return map[string]judgeCase{
		"nobody runs":              {ask(Inquiry{}), "unknown: no walferry reads the slot now", "walferry run"},
		"nobody has run for long":  {ask(Inquiry{Look: Look{Waits: true, Still: time.Hour}}), "stalled by bridge", "walferry run"},
		"nobody polls":             {ask(Inquiry{Look: Look{Polls: true, Waits: true}}), "stalled by bridge: rows wait", "walferry run"},
		"nobody needs to poll":     {ask(Inquiry{Look: Look{Polls: true}}), "unknown: nothing waits", "walferry run"},
		"nobody runs, in a pause":  {ask(Inquiry{Paused: true}), "paused", resume},
		"Postgres does not answer": {ask(Inquiry{Look: Look{Problem: "refused"}}), "unknown: refused", doctor},

		"a start that would fail": {ask(Inquiry{Start: &Halt{Reason: "no table", Damage: Gone}}), "halted: no table", repair},
		"the same, in a pause":    {ask(Inquiry{Paused: true, Start: &Halt{Damage: Gone}}), "halted", repair},
		"before the first init":   {ask(Inquiry{Start: &Halt{Reason: "no slot", Damage: NeverSetUp, Hint: "`walferry init`"}}), "unknown: no slot", setUp},
		"the slot of another database": {
			ask(Inquiry{Look: Look{Problem: "foreign"}, Start: &Halt{Reason: "foreign", Hint: "correct the name"}}), "halted: foreign", "correct the",
		},
		"a role that is refused":   {ask(Inquiry{Refused: "denied"}), "unknown: no walferry reads the slot now. With the role", doctor},
		"a slot that is new again": {ask(Inquiry{Paused: true}).after(&Judgement{Verdict: Stalled, SlotLost: true}), "paused", resume},
		"a lost slot":              {ask(Inquiry{Look: Look{Invalidated: true}}), "halted: the slot is lost", repair},
		"a lost slot and table": {
			ask(Inquiry{Look: Look{Dropped: true}, Start: &Halt{Damage: Gone, NeedsMigration: true}}), "halted: the slot is lost", "run the; " + repair,
		},
		"a loss that the instance describes": {ask(Inquiry{Look: Look{Invalidated: true}, ToldOfLoss: true}).after(haltedInstance), "halted: it broke", "correct it"},
		"a halt during an outage":            {ask(Inquiry{Look: held, Broker: down}).after(haltedInstance), "halted: it broke", "correct it"},

		"a holder that moves":           {ask(Inquiry{Look: Look{Holder: "pid 7", Waits: true, Moves: true}}), "flowing", ""},
		"a holder that may not move":    {ask(Inquiry{Look: held}), "unknown: WAL waits", ""},
		"the same, without a broker":    {ask(Inquiry{Look: held, Broker: down}), "unknown: NATS cannot be reached", "repair the"},
		"the same, without the store":   {ask(Inquiry{Look: held, Store: down}), "unknown: NATS cannot be read", doctor},
		"a slow poller":                 {ask(Inquiry{Look: polled}), "unknown: rows wait", "the log"},
		"a poller that stores nothing":  {ask(Inquiry{Look: Look{Polls: true, Holder: "b", Waits: true, Still: LookFor}}), "stalled by other_instance", "the log"},
		"a holder that is silent":       {ask(Inquiry{Look: held, Silent: &Silent{"pid 9", true}}).after(flowing()), "unknown: the instance", "end that"},
		"one that has just been silent": {ask(Inquiry{Look: held, Silent: &Silent{"pid 9", false}}).after(flowing()), "flowing", ""},

		"a flow that an outage has ended": {
			ask(Inquiry{Look: held, Broker: down, Store: down}).after(flowing()), "unknown: NATS cannot be reached", "repair the",
		},
		"an outage while nothing waits":  {ask(Inquiry{Look: Look{Holder: "pid 7"}, Broker: down, Store: down}).after(flowing()), "flowing", ""},
		"a store that refuses a command": {ask(Inquiry{Look: held, Store: down}).after(flowing()), "flowing", ""},
		"a stall that an outage explains": {
			ask(Inquiry{Look: held, Broker: down, Store: down}).after(byBroker), "stalled by broker: NATS cannot be reached", "repair the",
		},
		"one that it does not explain": {ask(Inquiry{Look: held, Broker: down}).after(byWalsender), "stalled by walsender", "SELECT pg_catalog.pg_terminate_backend(7)"},
	}
}

func TestJudge(t *testing.T) {
	for group, cases := range map[string]map[string]judgeCase{"instance": instanceCases(), "command": commandCases()} {
		for name, c := range cases {
			t.Run(group+"/"+name, func(t *testing.T) {
				c.facts.Database = "shop"
				before := encode(t, c.facts)
				got := Judge(c.facts)
				if !strings.HasPrefix(got.Sentence(), c.sentence) || describe(got.Next) != c.next {
					t.Errorf("got %q with the step %q, want %q with %q", got.Sentence(), describe(got.Next), c.sentence, c.next)
				}
				if after := encode(t, c.facts); after != before {
					t.Errorf("the facts have changed from %s to %s", before, after)
				}
				checkStep(t, got)
				checkRetelling(t, c.facts, got)
			})
		}
	}
}

func encode(t *testing.T, value any) string {
	t.Helper()
	encoded, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	return string(encoded)
}

// checkStep checks that an alarm has a step, and that the text names what the value has.
func checkStep(t *testing.T, j *Judgement) {
	t.Helper()
	if j.Next == nil {
		if j.Alarming() || j.Cure != "" {
			t.Errorf("%+v has no step", j)
		}
		return
	}
	named := j.Next.SQL
	if j.Next.Command != nil {
		named = "`walferry " + j.Next.Command[1]
	}
	if !strings.Contains(j.Cure, named) || strings.Contains(j.Cure, hint.WayOut) {
		t.Errorf("the text %q does not have the step %+v", j.Cure, j.Next)
	}
}

// checkRetelling checks that a command agrees with an instance whose verdict it has read from the store, if it sees nothing else.
func checkRetelling(t *testing.T, f Facts, j *Judgement) {
	t.Helper()
	if f.Inquiry != nil || j.Blank() {
		return
	}
	var told *Judgement
	if err := json.Unmarshal([]byte(encode(t, j)), &told); err != nil {
		t.Fatal(err)
	}
	asked := Facts{Deployment: f.Deployment, Told: told, Inquiry: &Inquiry{Look: Look{Holder: "pid 7", Waits: true, Dropped: j.SlotLost}}}
	asked.Inquiry.ToldOfLoss = j.SlotLost
	asked.Instance = &Instance{EventFails: f.Instance != nil && f.Instance.EventFails}
	if got := Judge(asked); !reflect.DeepEqual(got, j) {
		t.Errorf("a command says %+v, and the instance %+v", got, j)
	}
}

func TestAStepNamesItsFile(t *testing.T) {
	for _, c := range []struct {
		step advice
		want string
	}{
		{Deployment{}.run("", "run"), "walferry run --config 'my file'"},
		{Deployment{Database: "a b"}.giveUp(&Event{Position: "p"}, ""), "walferry dlq add --config 'my file' --database 'a b' p"},
		{terminate("7"), ""},
	} {
		if got := c.step.WithFile("my file").Line(); got != c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}
