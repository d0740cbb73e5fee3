package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/dlq"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/publish/halt"
)

func dlqShowCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "show [EVENT]",
		Short: "Show why an event cannot be published",
		Long: "Show the event before which walferry has halted, with its table, id, column and reason. If it has not halted, show the first open dead " +
			"letters. Keys and payloads are never shown.\n\n" +
			"With EVENT, which is an id or a position, show the halt or the dead letters of that event. The exit code is 1 if there are none.\n\n" +
			"walferry records a halt next to the checkpoint. If that was not possible, only its log names the event.",
		Example: "  walferry dlq show\n" +
			"  walferry dlq show 0199c2b0-7c2e-7000-8000-000000000001",
		Args: optionalArg,
	})
	choiceFlags(cmd)
	timeout := timeoutFlag(cmd, time.Minute)
	out := jsonFlag[[]*shownEvents](cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		var name *dlq.Name
		if len(args) > 0 {
			named, err := eventName(args[0])
			if err != nil {
				return &usageError{err}
			}
			name = &named
		}
		cfg, databases, err := chosen(cmd, needsState)
		if err != nil {
			return err
		}
		all := []*shownEvents{}
		err = forEach(cmd, databases, *timeout, func(ctx context.Context, db config.Database) error {
			w := textOut(cmd)
			if out.on {
				w = io.Discard
			}
			s, err := showEvents(ctx, w, cmd.Flag("config").Value.String(), cmd.open(cfg, db), name)
			if s != nil {
				all = append(all, s)
			}
			return bridge.Explain(db.Name, err)
		})
		found := slices.ContainsFunc(all, func(s *shownEvents) bool { return s.Halted != nil || len(s.Decided)+len(s.Letters) > 0 })
		if err == nil && name != nil && !found {
			err = fmt.Errorf("no halt and no dead letter is about an event with the %s (hint: `walferry find` looks for any event)", name)
		}
		return cmp.Or(err, out.print(all))
	}
	return cmd
}

// shownEvents is the result of `walferry dlq show` for a database.
type shownEvents struct {
	Database string             `json:"database"`
	Halted   *halt.PoisonNote   `json:"halted,omitempty"`
	Next     *flow.Step         `json:"next,omitempty"` // the step that ends the halt
	Decided  []*halt.PoisonNote `json:"decided,omitempty"`
	Letters  []dlq.Detail       `json:"dead_letters,omitempty"`
	More     bool               `json:"more_dead_letters,omitempty"`
	Error    string             `json:"dead_letters_error,omitempty"`
}

// lettersPatience limits the look at the dead letters if nobody has asked for one.
const lettersPatience = 10 * time.Second

// showEvents prints what is known of the event with a name. If name is nil, it prints the halt, or else the first open dead letters.
func showEvents(ctx context.Context, w io.Writer, path string, db database.DB, name *dlq.Name) (*shownEvents, error) {
	p, err := halt.Read(ctx, db)
	if err != nil {
		return nil, err
	}
	other := func(n *halt.PoisonNote) bool { return name != nil && !name.IsNote(n) }
	maps.DeleteFunc(p.Decided, func(_ event.Position, n *halt.PoisonNote) bool { return other(n) })
	if n := p.Note; n != nil {
		at := halt.CauseOf(n).At
		if other(n) || halt.Answers(p.Decided[at], n) {
			p.Note = nil
		} else {
			delete(p.Decided, at)
		}
	}
	s := &shownEvents{Database: db.Database.Name, Halted: p.Note}
	s.Decided = slices.SortedFunc(maps.Values(p.Decided), func(a, b *halt.PoisonNote) int { return a.Time.Compare(b.Time) })
	var lost *hint.Error
	if p.Note != nil || len(p.Decided) > 0 {
		lost = halt.CheckSlot(ctx, db)
	}
	printNotes(w, db.Database.Name, p, lost == nil)
	switch {
	case lost != nil:
		s.Next = &flow.Step{Action: lost.Hint, Command: []string{"walferry", "repair", "--database", s.Database}}
		s.Next = inFile(s.Next, path)
		printf(w, "%s: %s\n  next    %s:\n          %s\n", s.Database, lost.Reason, lost.Hint, s.Next.Line())
	case p.Note != nil:
		s.Next = nextAfter(path, db, p.Note)
		printWayOut(w, db, p.Note, s.Next)
	}
	switch {
	case name != nil:
		s.Letters, s.More, err = dlq.Describe(ctx, db, name)
		s.printLetters(w, true)
	case s.Halted == nil && len(s.Decided) == 0:
		s.showOpen(ctx, w, db)
	}
	return s, err
}

// showOpen does not fail, because a role that may read only the checkpoints can ask for a halt.
func (s *shownEvents) showOpen(ctx context.Context, w io.Writer, db database.DB) {
	ctx, cancel := context.WithTimeout(ctx, lettersPatience)
	defer cancel()
	var err error
	s.Letters, s.More, err = dlq.Describe(ctx, db, nil)
	switch {
	case err != nil:
		s.Error = err.Error()
		printf(w, "%s: no halt is recorded; the dead letters cannot be read: %v\n", s.Database, err)
	case len(s.Letters) == 0:
		printf(w, "%s: no halt is recorded, and no dead letter is open\n", s.Database)
	default:
		printf(w, "%s: no halt is recorded. Open dead letters need `walferry dlq retry` or `walferry dlq discard`:\n", s.Database)
		s.printLetters(w, false) // scripts take any position in this output for that of a halt
	}
}

func (s *shownEvents) printLetters(w io.Writer, withPositions bool) {
	for _, l := range s.Letters {
		printf(w, "%s: %s; set aside at %s\n", s.Database, l.State, l.Time.Format(time.RFC3339))
		if withPositions {
			printf(w, "  event   %s\n", l.Position)
		}
		printCause(w, l.Where, l.ID, l.Column, l.Reason)
	}
	if s.More {
		printf(w, "%s: there are more: `walferry dlq list` shows all open ones\n", s.Database)
	}
}

// printCause quotes the id, because it may contain any bytes.
func printCause(w io.Writer, where, id, column, reason string) {
	printf(w, "  from    %s\n", where)
	if id != "" {
		printf(w, "  id      %q\n", id)
	}
	if column != "" {
		printf(w, "  column  %s\n", column)
	}
	printf(w, "  reason  %s\n", reason)
}

// printNotes prints the unpublishable event that halted a bridge, and the operator's pending decisions to dead-letter events.
// inEffect says whether the bridge can still carry those out.
func printNotes(w io.Writer, db string, p *halt.Poisoned, inEffect bool) {
	for _, key := range p.Unreadable {
		printf(w, "%s: the stored value %s cannot be read: it stays, and has no effect\n", db, key)
	}
	n := p.Note
	for at, d := range p.Decided {
		if inEffect {
			printf(w, "%s: event %s becomes a dead letter when walferry comes to it%s\n", db, at, andOthers(d))
		} else {
			printf(w, "%s: event %s was to become a dead letter\n", db, at)
		}
	}
	if n == nil {
		return
	}
	if n.Unproven {
		printf(w, "%s: failing at event %s since %s: %s\n", db, n.Position, n.Time.Format(time.RFC3339), halt.WhyUnproven)
	} else {
		printf(w, "%s: halted before event %s at %s\n", db, n.Position, n.Time.Format(time.RFC3339))
	}
	printCause(w, n.Where, n.ID, n.Column, n.Reason)
	if n.NotDiverted != "" {
		printf(w, "  policy  %s\n", n.NotDiverted)
	}
	if plain := halt.Explain(n.Reason); plain != "" {
		printf(w, "  hint    %s\n", plain)
	}
	if halt.HasNoDestination(n) {
		printf(w, "  hint    if this destination does not need the topic, add it to ignore.topics and reload walferry\n")
	}
}

// printWayOut prints how to get past the event of n.
func printWayOut(w io.Writer, db database.DB, n *halt.PoisonNote, next *flow.Step) {
	command := next.Line()
	switch noRow := halt.WhyNoRow(db, n); {
	case !n.WithoutPayload:
	case noRow == "":
		printf(w, "  next    correct that and reload walferry. Otherwise make a dead letter without the payload, which stays in the row:\n"+
			"          %s\n          If the row is deleted, the payload is lost, and the command needs --discard-payload\n", command)
		return
	default:
		printf(w, "  next    correct that and reload walferry. Otherwise give the event up. Its payload is lost, because %s:\n          %s\n",
			noRow, command)
		return
	}
	if at, _ := event.ParsePosition(n.Position); at.IsRowName() { // the note was parsed before
		then := "walferry continues"
		if n.Unproven { // the session repeats the row as it has read it
			then = "restart walferry"
		}
		printf(w, "  next    correct the row or delete it, and %s. If the configuration or a topic is wrong, correct it and "+
			"reload walferry. Otherwise move the event to the dead letters:\n          %s\n          For more events at once, add --same-reason\n", then, command)
		return
	}
	if halt.IsInternal(n) {
		printf(w, "  next    %s, skip the transaction. Rows that the outbox tables still hold are published, and the rest of it is lost:\n"+
			"          %s\n", next.Action, command)
		return
	}
	if n.XID != 0 {
		printf(w, "  next    skip what Postgres cannot send. Rows that the outbox tables still hold are published. Everything else that follows in "+
			"that transaction is lost:\n          %s\n", command)
		return
	}
	printf(w, "  next    if the configuration or a topic is wrong, correct it and reload walferry. Otherwise move the event to the "+
		"dead letters, and then INSERT a correct row. An UPDATE of the old one does not help:\n          %s\n"+
		"          For more events at once, add --same-reason or --until-lsn LSN\n", command)
}

// nextAfter returns the step that passes the event of n, as the verdict on a halt has it.
func nextAfter(path string, db database.DB, n *halt.PoisonNote) *flow.Step {
	return inFile(flow.JudgeHalt(database.DeploymentOf(db), halt.Facts(db, n)).Next, path)
}

// inFile returns a step whose command reads the configuration that this one has read.
func inFile(next *flow.Step, path string) *flow.Step {
	if path == fromEnvironment {
		return next
	}
	return next.WithFile(path)
}

// andOthers returns a clause that describes the additional events covered by the operator's dead-letter decision d, or "" if there are none.
func andOthers(d *halt.PoisonNote) (text string) {
	switch {
	case d.Until != 0:
		text = fmt.Sprintf(", and so do later ones that are committed before %s and cannot be published", d.Until)
	case d.SameReason:
		text = ", and so do others that were committed before " + d.Time.Format(time.RFC3339)
	}
	if d.SameReason {
		text += ", from the same source and for the same reason"
	}
	return text
}
