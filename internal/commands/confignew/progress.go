package confignew

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/commands/columnguess"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/hint"
)

// Null stands for NULL among the pending values of a status.
const Null = "NULL"

// progress returns f.Progress as the configuration has it.
func (f *File) progress() config.ProgressOptions {
	p := f.Progress
	p.NullIsPending = slices.Contains(p.Pending, Null)
	p.Pending = slices.DeleteFunc(slices.Clone(p.Pending), func(value string) bool { return value == Null })
	return p
}

// wayOf returns the progress that suits the type of a column.
func wayOf(c column) string {
	ways := map[string]string{"bool": config.ByBoolean, "timestamptz": config.ByTimestamp, "timestamp": config.ByTimestamp, "xid8": config.BySnapshot}
	return cmp.Or(ways[c.Kind], config.ByStatus)
}

// chooseProgress completes what the user has said of how polling tells delivered rows from the others.
func (f *fitting) chooseProgress(ctx context.Context) error {
	p := &f.Progress
	c, err := f.progressColumn()
	if err != nil {
		return err
	}
	p.By, p.Column = cmp.Or(p.By, wayOf(c)), f.use(c).Name
	if when := f.unused.Marks().Where(column.IsTime).First(); (p.By == config.ByStatus || p.By == config.ByBoolean) && when.Name != "" {
		p.SentAt = f.use(when).Name
		f.say("progress", "column %s gets the time of the delivery", when.Name)
	}
	switch {
	case p.By == config.BySnapshot:
		f.say("progress", "by the transaction in column %s: rows are not written to", c.Name)
	case p.By == config.ByBoolean:
		f.say("progress", "rows whose %s is false or NULL are published, and then it is set. Other rows are left alone", c.Name)
	case p.By == config.ByTimestamp:
		f.say("progress", "rows whose %s is NULL are published, and then it gets the time. Other rows are left alone", c.Name)
	case c.Name == "":
		f.say("progress", "every row is published, and then deleted")
	default:
		if err := f.chooseValues(ctx, c); err != nil {
			return err
		}
	}
	for _, other := range f.unused.MarkLike() {
		if other.StartsSent() {
			f.say("note", "column %s does not say which rows are sent, because it has the default %s", other.SQL, other.Default)
		} else {
			f.say("warning", "column %s could say which rows are sent, and is not used: if it does, choose it with --progress-column", other.SQL)
		}
	}
	if err := f.choosePollOrder(ctx); err != nil {
		return err
	}
	f.chooseCondition(ctx)
	return nil
}

// progressColumn returns the column of the progress. Only rows that are deleted can do without one.
func (f *fitting) progressColumn() (column, error) {
	p := f.Progress
	if p.Column != "" {
		c := f.table.Columns.Get(p.Column)
		if c.Name == "" {
			return c, hint.Errorf("correct --progress-column", "table %s has no column %q", f.table.Name, p.Column)
		}
		return c, nil
	}
	stamps := f.unused.Named("xid").Where(func(c column) bool { return c.Kind == "xid8" })
	c := slices.Concat(f.unused.Marks(), stamps).Where(func(c column) bool {
		return p.By == "" || p.By == wayOf(c) || p.By == config.ByDelete && wayOf(c) == config.ByStatus
	}).First()
	if c.Name != "" || p.By == config.ByDelete {
		return c, nil
	}
	reason := fmt.Sprintf("no column of table %s seems to say which rows are sent", f.table.Name)
	if other := f.unused.MarkLike().Where(column.StartsSent).First(); other.Name != "" {
		reason += fmt.Sprintf(": %s has the default %s, so new rows would look sent", other.SQL, other.Default)
	}
	return c, hint.Errorf(fmt.Sprintf("name it with --progress-column. If sent rows are deleted: --progress delete. "+
		"Or add one, and then all rows are published: ALTER TABLE %s ADD COLUMN sent_at timestamptz", f.table.Name), "%s", reason)
}

// chooseCondition holds rows back by the columns whose names leave no doubt. review names the others.
func (f *fitting) chooseCondition(ctx context.Context) {
	if !f.Progress.Marks() {
		return
	}
	var conditions []string
	u := f.usage()
	for _, h := range f.unused.Holds() {
		if !h.Sure || h.Condition() == "" {
			continue
		}
		conditions = append(conditions, h.Condition())
		text := fmt.Sprintf("column %s seems to say %s, so progress.where publishes only rows with %s", f.use(h.Column).SQL, h.Meaning(), h.Condition())
		if n := f.table.Count(ctx, f.table.Unsent(u), h.Held()); n != nil {
			text += "; " + h.Extent(u.Rows(n[0]))
		}
		if h.Reason == columnguess.NotDue && h.Kind != "timestamptz" {
			text += ". It has no time zone, and is read in that of the database"
		}
		f.say("warning", "%s. Later events of a key pass a row that is held back. If the relay did not do this, remove the condition", text)
	}
	f.Progress.Where = strings.Join(conditions, " AND ")
}

// chooseValues sets the values of a status, and says where each is from.
func (f *fitting) chooseValues(ctx context.Context, c column) error {
	v, err := f.table.Values(ctx, c)
	if err != nil {
		return err
	}
	if err := f.choosePending(c, v); err != nil {
		return err
	}
	p := &f.Progress
	if p.By == config.ByDelete {
		f.say("progress", "these rows are deleted then. Other rows are left alone")
	} else if err := f.chooseSent(c, v); err != nil {
		return err
	}
	if others := slices.DeleteFunc(f.notPending(v), func(value string) bool { return value == cmp.Or(p.Sent, v.Sent()) }); len(others) > 0 {
		f.say("warning", "rows whose %s is %s are never published: if they are not sent yet, add the value to --pending", c.Name, columnguess.List(others))
	}
	if !v.Rows.Complete() {
		f.say("warning", "not all rows could be counted, so some may have another %s, and are then never published. "+
			"To see all values: SELECT %s, count(*) FROM %s GROUP BY 1;", c.Name, c.SQL, f.table.Name)
	}
	if rows := v.Rows.String(); rows != "" {
		f.say("note", "%s is %s", c.Name, rows)
	}
	return nil
}

func (f *fitting) notPending(v columnguess.Values) []string {
	return slices.DeleteFunc(slices.Clone(v.Known), func(value string) bool { return slices.Contains(f.Progress.Pending, value) })
}

// withValues adds the known values of a status to a hint.
func withValues(next string, v columnguess.Values) string {
	if len(v.Known) == 0 {
		return next
	}
	return next + ". It has " + columnguess.List(v.Known)
}

func (f *fitting) choosePending(c column, v columnguess.Values) error {
	p, label, why := &f.Progress, "pending", "as --pending says"
	switch {
	case len(p.Pending) > 0:
	case v.Default != "" && !c.StartsSent():
		p.Pending, why = []string{v.Default}, "because that is the column's default; --pending chooses others"
	case v.Default == "" && v.Pending() != "":
		p.Pending, label = []string{v.Pending()}, "warning"
		why = "which is a guess by its name: the column has no default. If services insert another value, their rows are never published: name it with --pending"
	default:
		return hint.Errorf(withValues("say which with --pending, as in --pending 0 --sent 1; "+Null+" stands for no value", v),
			"column %s of table %s has no default for new rows that are not sent, so it is not known which of its values means that", c.Name, f.table.Name)
	}
	f.say(label, "rows whose %s is %s are published, %s", c.Name, columnguess.List(p.Pending), why)
	return nil
}

// chooseSent makes up a value only if the table has none that could mean the same.
func (f *fitting) chooseSent(c column, v columnguess.Values) error {
	p, label, why := &f.Progress, "sent", "as --sent says"
	switch first := p.Pending[0]; {
	case p.Sent != "":
	case v.Sent() != "":
		p.Sent, why = v.Sent(), "which is a guess by its name; --sent chooses another"
	case c.IsInteger() && slices.Equal(p.Pending, []string{"0"}):
		p.Sent, label, why = "1", "warning", "which is a guess: if that means something else to your programs, choose another value with --sent"
	case c.IsInteger(), c.Kind == "enum", len(f.notPending(v)) > 0, first != Null && !columnguess.SaysPending(first):
		return hint.Errorf(withValues("say which with --sent", v),
			"it is not known which value of column %s of table %s means that a row is sent", c.Name, f.table.Name)
	default:
		p.Sent, label, why = "sent", "warning", "which is a guess: if your programs or a constraint expect another value, choose it with --sent"
		if first == strings.ToUpper(first) && first != Null {
			p.Sent = "SENT"
		}
	}
	f.say(label, "then %s becomes %q, %s. Rows that have that value already are left alone", c.Name, p.Sent, why)
	return nil
}

// progressYAML returns the block progress of a polled table, or "" if it has only defaults.
func (f *File) progressYAML() string {
	p := f.progress()
	var b strings.Builder
	line := func(key, value string) {
		if value != "" {
			fmt.Fprintf(&b, "          %s: %s\n", key, scalar(literal(value)))
		}
	}
	line("by", p.By)
	line("column", p.Column)
	heading := "          pending:\n"
	for _, value := range p.Pending {
		fmt.Fprintf(&b, "%s            - %s\n", heading, scalar(literal(value)))
		heading = ""
	}
	if p.NullIsPending {
		b.WriteString("          null_is_pending: true\n")
	}
	line("sent", p.Sent)
	line("sent_at", p.SentAt)
	line("where", p.Where)
	if !f.Polls || b.Len() == 0 {
		return ""
	}
	return "        progress: # how delivered rows are told from the others\n" + b.String()
}
