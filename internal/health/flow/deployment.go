package flow

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/state"
)

// Deployment has what decides which commands can be advised.
type Deployment struct {
	Database string // its name in the configuration
	Slot     string // "" with polling
	NoStore  bool   // there are no checkpoints, so neither `walferry repair` nor `walferry dlq` works
	// HasSidecar says that `walferry repair` closes a gap in spite of NoStore, by the checkpoint beside the file.
	HasSidecar bool
}

// Step is what to do next. If it has several parts, they are done in the order of the fields.
type Step struct {
	Action  string   `json:"action,omitempty"`  // what only a person can do
	SQL     string   `json:"sql,omitempty"`     // a statement for an administrator
	Command []string `json:"command,omitempty"` // "walferry" and its arguments
}

// WithFile returns a copy of s whose command, if it has one, reads a configuration file. s may be nil.
func (s *Step) WithFile(path string) *Step {
	if s == nil || s.Command == nil || path == "" {
		return s
	}
	at := slices.Index(s.Command, "--database")
	if at < 0 {
		at = len(s.Command)
	}
	completed := *s
	completed.Command = slices.Concat(s.Command[:at], []string{"--config", path}, s.Command[at:])
	return &completed
}

// Runs reports whether the step has this subcommand. s may be nil.
func (s *Step) Runs(subcommand string) bool {
	return s != nil && len(s.Command) > 1 && s.Command[1] == subcommand
}

// Line returns the command for a shell, or "". s may be nil.
func (s *Step) Line() string {
	if s == nil {
		return ""
	}
	return line(s.Command)
}

func line(command []string) string {
	words := make([]string, len(command))
	for i, word := range command {
		words[i] = quote.Word(word)
	}
	return strings.Join(words, " ")
}

// advice is a step, and its text for people.
type advice struct {
	Step
	text string
}

// Actions that several verdicts share.
const (
	continues       = "walferry then continues by itself"
	repairBroker    = "repair the broker, or the network to it; " + continues
	correctPostgres = "correct that in Postgres; " + continues
	readLog         = "correct the cause of the last error in the log; " + continues
	startStandby    = "start the standby, or take it out of that setting"
)

func action(text string) advice { return advice{Step{Action: text}, text} }

func terminate(pid string) advice {
	statement := "SELECT pg_catalog.pg_terminate_backend(" + pid + ")"
	text := fmt.Sprintf("`%s`; if the process is stopped, also `kill -CONT %s` on the host of Postgres. No event is lost", statement, pid)
	return advice{Step{SQL: statement}, text}
}

// command returns a command that concerns no other database.
func (d Deployment) command(words ...string) []string {
	command := append([]string{"walferry"}, words...)
	if words[0] == "run" { // one process serves all databases
		return command
	}
	return append(command, "--database", d.Database)
}

// run advises a command. In the text, the effect follows it.
func (d Deployment) run(effect string, words ...string) advice {
	return advice{Step{Command: d.command(words...)}, "`walferry " + line(words) + "`" + effect}
}

// resume advises the end of a pause, which may be nil if it is not known.
func (d Deployment) resume(p *state.Pause) advice {
	command := d.command("resume")
	switch {
	case p == nil || p.Replay == nil:
	case slices.Contains(p.Replay.Arguments, "--key"): // only a person knows the key
		return action(p.Hint())
	case slices.Contains(p.Replay.Arguments, "--database"):
		command = append([]string{"walferry"}, p.Replay.Arguments...)
	default:
		command = d.command(p.Replay.Arguments...)
	}
	return advice{Step{Command: command}, p.Hint()}
}

func (d Deployment) replaceSlot() advice {
	if d.NoStore && !d.HasSidecar {
		return d.acceptGap()
	}
	return d.run(" publishes what the outbox tables still hold, and makes a new slot. Delete no rows until then", "repair")
}

// acceptGap takes the place of a repair if there is no store. Then a gap is noticed only with polling, or if the slot is invalidated.
func (d Deployment) acceptGap() advice {
	const missing = "without checkpoints, no repair can tell which events are missing. "
	const effect = " continues without them, and `walferry replay --from-table` can send the rows again"
	if d.Slot == "" {
		return advice{Step{Command: d.command("init", "--accept-gap")}, missing + "`walferry init --accept-gap`" + effect}
	}
	next := d.run(effect, "init", "--no-backfill")
	next.SQL = "SELECT pg_catalog.pg_drop_replication_slot(" + pg.QuoteLiteral(d.Slot) + ")"
	next.text = missing + "After `" + next.SQL + "`, " + next.text
	return next
}

// afterHalt returns what ends a halt.
func (d Deployment) afterHalt(h *Halt) advice {
	var next advice
	switch {
	case h.Event != nil && d.NoStore:
		return d.passWithoutStore(h.Event, h.Hint)
	case h.Event != nil:
		return d.giveUp(h.Event, h.Hint)
	case h.OtherCluster && !h.NeedsMigration:
		return d.afterMove(h)
	case h.Damage == Undamaged:
		return action(cmp.Or(h.Hint, "correct that, and start walferry again"))
	case h.MayAwaitAdoption:
		return advice{Step{Action: hint.IfForeignSlot, Command: d.command("init", "--adopt-slot")}, hint.AdoptSlot}
	case h.Damage == NeverSetUp, h.Damage == Incomplete:
		next = advice{Step{Command: d.command("init")}, h.Hint}
	case d.NoStore && !d.HasSidecar:
		next = d.acceptGap()
	case h.Damage == Gap:
		next = advice{Step{Command: d.command("repair")}, h.Hint}
	default:
		next = advice{Step{Command: d.command("repair")}, hint.Restore}
	}
	if !h.NeedsMigration {
		return next
	}
	next.Action = hint.Migrate
	if h.Damage == Gone {
		next.text = hint.Migrate + ". Then " + next.text
	}
	return next
}

// afterMove is the advice for the checkpoint of another cluster. A repair can replace only one that has come with the database.
func (d Deployment) afterMove(h *Halt) advice {
	next := advice{Step{Action: hint.IfMoved, Command: d.command("init", "--backfill", "--accept-gap")}, h.Hint}
	if h.Damage != Undamaged {
		next.text = hint.Move + ". If it is a copy for other consumers, " + hint.Restore
	}
	return next
}

// startAgain is the advice after a stop whose cause may be corrected already.
func (d Deployment) startAgain(errorHint string) advice {
	correct := cmp.Or(errorHint, "correct the cause")
	return advice{Step{Action: correct, Command: d.command("run")}, correct + ". Once that is done, start `walferry run`"}
}

// passWithoutStore is giveUp for a deployment that has no place for dead letters.
func (d Deployment) passWithoutStore(e *Event, errorHint string) advice {
	way := "the event can be set aside only with a store: set `state: {store: postgres}`, make sink.file a regular file if you use it, " +
		"and start once with `walferry run --adopt-slot`"
	if d.Slot == "" {
		way = "correct the row or delete it"
		if e.ID != "" {
			way += " (" + e.name() + ")"
		}
	}
	switch {
	case e.Internal:
		return action(hint.MayPass + ". If it lasts, " + way)
	case e.Unsendable:
		return action(way)
	case e.Advice != nil:
		return action(e.Advice.With(way + blocks))
	}
	return action(errorHint)
}

// beforeSkipping precedes the command that gives up a transaction after an internal error of Postgres.
const beforeSkipping = hint.MayPass + ". While it runs, it also tries again by itself, at least once an hour. " +
	"Only if the log shows damaged data"

const blocks = "; until then nothing after it is published"

// giveUp advises the command that passes an event. If the error has advice that does not offer this, the event is not at fault.
func (d Deployment) giveUp(e *Event, errorHint string) advice {
	what := e.name()
	command := d.command("dlq", "add")
	effect := " makes " + what + " a dead letter"
	switch {
	case e.Unsendable:
		command = d.command("dlq", "skip")
		effect = " publishes the rows of this transaction that the outbox tables still hold, and loses the rest of it"
	case e.WithoutPayload && e.NoRow == "":
		effect += " without its payload, which stays in its row (if the row is deleted, that needs --discard-payload)"
	case e.WithoutPayload:
		command = d.command("dlq", "add", "--discard-payload")
		effect = " gives up " + what + " permanently, because " + e.NoRow
	}
	command = append(command, e.Position)
	text := "`" + line(command) + "`" + effect + blocks
	switch {
	case e.Internal:
		return advice{Step{Action: beforeSkipping, Command: command}, beforeSkipping + ", " + text}
	case e.Advice != nil:
		text = e.Advice.With(text)
	case errorHint == "" && !e.Unsendable:
		text = "if the configuration or a topic is wrong, correct it, and start walferry again. Otherwise " + text
	case !e.Unsendable:
		return action(errorHint)
	}
	return advice{Step{Command: command}, text}
}
