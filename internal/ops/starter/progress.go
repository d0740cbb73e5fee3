package starter

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/replication"
)

// The usual names of columns in which a relay notes what it has sent, as simplified returns them, and the usual values of a status.
const (
	statusNames  = "status state statusname outboxstatus messagestatus eventstatus deliverystatus publishstatus sendstatus"
	sentWords    = "sent published processed delivered dispatched completed done succeeded success"
	pendingWords = "pending new unsent unpublished created ready waiting scheduled queued"
)

// Null stands for NULL among the pending values of a status.
const Null = "NULL"

// sentNames returns the names of columns that say that a row is sent, or when.
func sentNames(suffixes ...string) string {
	names := []string{"completiondate"}
	for word := range strings.FieldsSeq(sentWords) {
		for _, suffix := range suffixes {
			names = append(names, word+suffix, "is"+word+suffix)
		}
	}
	return strings.Join(names, " ")
}

// values is what a table tells of the values of its status.
type values struct {
	initial string   // the column's default; "" if it has none, or not a constant
	allowed []string // the labels of its enum
	seen    []string // those, the texts of its CHECK constraints, and the values of some rows
}

// constant matches a constant as pg_get_expr prints it. Other defaults are not evaluated, because that would run the table's code as an administrator.
var (
	constant = regexp.MustCompile(`^\(*(?:'((?:[^']|'')*)'|(-?\d+))\)*(?:::[\w ."]+\)*)*$`)
	quoted   = regexp.MustCompile(`'((?:[^']|'')*)'`)
)

// constantOf returns the value of a default, or "" if it is no constant.
func constantOf(expression string) string {
	if m := constant.FindStringSubmatch(expression); m != nil {
		return strings.ReplaceAll(m[1], "''", "'") + m[2]
	}
	return ""
}

func readValues(ctx context.Context, conn *pgx.Conn, t replication.Table, name string) (v values, err error) {
	var checks string
	err = conn.QueryRow(ctx, `/* walferry:values */ select coalesce(pg_get_expr(adbin, adrelid), ''),
			array(select enumlabel::text from pg_catalog.pg_enum where enumtypid = atttypid order by enumsortorder),
			coalesce((select string_agg(pg_get_expr(conbin, conrelid), ' ') from pg_catalog.pg_constraint where conrelid = c.oid and conkey = array[attnum]), '')
		from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace join pg_catalog.pg_attribute on attrelid = c.oid
		left join pg_catalog.pg_attrdef on (adrelid, adnum) = (attrelid, attnum) where nspname = $1 and relname = $2 and attname = $3`,
		t.Schema, t.Name, name).Scan(&v.initial, &v.allowed, &checks)
	if err != nil {
		return v, fmt.Errorf("read the default of column %s of table %s: %w", name, t, err)
	}
	v.initial, v.seen = constantOf(v.initial), slices.Concat(v.allowed, sample(ctx, conn, t, name))
	for _, text := range quoted.FindAllString(checks, -1) {
		v.seen = append(v.seen, constantOf(text))
	}
	slices.Sort(v.seen)
	v.seen = slices.Compact(v.seen)
	return v, nil
}

// only returns the one value that is among the words, in any case.
func (v values) only(words string) string {
	found := slices.DeleteFunc(slices.Clone(v.seen), func(value string) bool { return !slices.Contains(strings.Fields(words), strings.ToLower(value)) })
	if len(found) != 1 {
		return ""
	}
	return found[0]
}

// list names some values for a message.
func list(values []string) string {
	return strings.Trim(fmt.Sprintf("%.40q", values[:min(len(values), 10)]), "[]")
}

func (c column) isTime() bool { return c.Kind == "timestamptz" || c.Kind == "timestamp" }

func (c column) isInteger() bool { return strings.HasPrefix(c.Kind, "int") && c.Kind != "interval" }

// chooseProgress completes what the user has said of how polling tells delivered rows from the others. all are the columns of the table.
func (f *fitting) chooseProgress(all []column, valuesOf func(column string) (values, error)) error {
	p := &f.Progress
	of := func(meets func(column) bool) []column {
		return slices.DeleteFunc(slices.Clone(f.unused), func(c column) bool { return !meets(c) })
	}
	when := find(of(func(c column) bool { return c.isTime() && c.Nullable }), sentNames("at", "on", "date", "time", "atutc", "onutc", ""))
	byWay := map[string]column{
		config.ByStatus:    find(of(func(c column) bool { return c.Kind != "bool" }), statusNames),
		config.ByBoolean:   find(of(func(c column) bool { return c.Kind == "bool" }), sentNames("")+" status"),
		config.ByTimestamp: when,
		config.BySnapshot:  find(of(func(c column) bool { return c.Kind == "xid8" }), "xid"),
	}
	if byWay[config.ByStatus].Name == "" {
		byWay[config.ByStatus] = find(of(column.isInteger), sentNames(""))
	}
	byWay[config.ByDelete] = byWay[config.ByStatus]
	c := cmp.Or(byWay[config.ByStatus], byWay[config.ByBoolean], when, byWay[config.BySnapshot])
	if p.By != "" {
		c = byWay[p.By]
	}
	if i := slices.IndexFunc(all, func(c column) bool { return c.Name == p.Column }); i >= 0 {
		c = all[i]
	} else if p.Column != "" {
		return hint.Errorf("correct --progress-column", "table %s has no column %q", f.table, p.Column)
	}
	if c.Name == "" && p.By != config.ByDelete {
		return hint.Errorf(fmt.Sprintf("name it with --progress-column. If sent rows are deleted: --progress delete. Or add one, and then all rows are published: "+
			"ALTER TABLE %s ADD COLUMN sent_at timestamptz", f.table), "no column of table %s seems to say which rows are sent", f.table)
	}
	ways := map[string]string{"bool": config.ByBoolean, "timestamptz": config.ByTimestamp, "timestamp": config.ByTimestamp, "xid8": config.BySnapshot}
	p.By, p.Column = cmp.Or(p.By, ways[c.Kind], config.ByStatus), f.use(c).Name
	if (p.By == config.ByStatus || p.By == config.ByBoolean) && when.Name != "" {
		p.SentAt = f.use(when).Name
		f.say("progress", "column %s gets the time of the delivery", when.Name)
	}
	f.chooseOrder(all)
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
		v, err := valuesOf(c.Name)
		if err != nil {
			return err
		}
		return f.chooseValues(c, v)
	}
	return nil
}

// chooseOrder names a column by which the rows of a poll are sorted, if no sequence fills one.
func (f *fitting) chooseOrder(all []column) {
	if i := slices.IndexFunc(all, func(c column) bool { return c.Counted }); i >= 0 {
		f.orderColumn = all[i].Name
		return
	}
	if i := slices.IndexFunc(all, func(c column) bool { return c.Key && c.isInteger() }); i >= 0 {
		f.orderColumn = all[i].Name
	}
	if f.orderColumn = cmp.Or(f.orderColumn, f.timeColumn); f.orderColumn != "" {
		f.say("warning", "rows are published in the order of column %s, which no sequence fills: events of a key keep their order only if its values rise", f.orderColumn)
	}
}

// chooseValues sets the values of a status, and says where each is from.
func (f *fitting) chooseValues(c column, v values) error {
	p, why := &f.Progress, "as --pending says"
	switch guess := v.only(pendingWords); {
	case len(p.Pending) > 0:
	case v.initial != "":
		p.Pending, why = []string{v.initial}, "because that is the column's default; --pending chooses others"
	case guess != "":
		p.Pending, why = []string{guess}, "which is a guess by its name; --pending chooses others"
	default:
		next := "say which with --pending, as in --pending 0 --sent 1; " + Null + " stands for no value"
		if len(v.seen) > 0 {
			next += ". It has " + list(v.seen)
		}
		return hint.Errorf(next, "column %s of table %s has no default, so it is not known which of its values means that a row is not sent yet", c.Name, f.table)
	}
	f.say("pending", "rows whose %s is %s are published, %s", c.Name, list(p.Pending), why)
	if p.By == config.ByDelete {
		f.say("progress", "these rows are deleted then. Other rows are left alone")
		return nil
	}
	label, why := "sent", "as --sent says"
	switch guess := v.only(sentWords); {
	case p.Sent != "":
	case guess != "":
		p.Sent, why = guess, "which is a guess by its name; --sent chooses another"
	case c.isInteger() && slices.Equal(p.Pending, []string{"0"}):
		p.Sent, label, why = "1", "warning", "which is a guess: if that means something else to your programs, choose another value with --sent"
	case c.isInteger() || v.allowed != nil:
		return hint.Errorf("say which with --sent", "it is not known which value of column %s of table %s means that a row is sent", c.Name, f.table)
	default:
		p.Sent, label, why = "sent", "warning", "which is a guess: if your programs or a constraint expect another value, choose it with --sent"
		if p.Pending[0] == strings.ToUpper(p.Pending[0]) && p.Pending[0] != Null {
			p.Sent = "SENT"
		}
	}
	f.say(label, "then %s becomes %q, %s. Rows that have that value already are left alone", c.Name, p.Sent, why)
	if others := slices.DeleteFunc(v.seen, func(value string) bool { return value == p.Sent || slices.Contains(p.Pending, value) }); len(others) > 0 {
		f.say("warning", "rows whose %s is %s are never published: if they are not sent yet, add the value to --pending", c.Name, list(others))
	}
	return nil
}

// progressYAML returns the block progress of a polled table, or "" if it has only defaults.
func (f *File) progressYAML() string {
	p := f.Progress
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
		if value != Null {
			fmt.Fprintf(&b, "%s            - %s\n", heading, scalar(literal(value)))
			heading = ""
		}
	}
	if slices.Contains(p.Pending, Null) {
		b.WriteString("          null_is_pending: true\n")
	}
	line("sent", p.Sent)
	line("sent_at", p.SentAt)
	if !f.Polls || b.Len() == 0 {
		return ""
	}
	return "        progress: # how delivered rows are told from the others\n" + b.String()
}
