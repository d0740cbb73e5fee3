package columnguess

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// The usual names of columns in which a relay notes what it has sent, as Simplified returns them, and the usual values of a status.
const (
	statusNames  = "status state statusname outboxstatus messagestatus eventstatus deliverystatus publishstatus sendstatus"
	stateNames   = "statename outboxstate messagestate eventstate deliverystate publishstate sendstate"
	sentWords    = "sent published processed delivered dispatched completed done succeeded success"
	pendingWords = "pending new unsent unpublished unprocessed init initial created ready waiting scheduled queued"

	attemptedWords = "failed failure error errored retry retrying processing sending publishing dispatching inprogress inflight claimed locked"
)

// combined returns the names of columns that are made of one of the words and one of the suffixes, with or without "is" before them.
func combined(words string, suffixes ...string) string {
	var names []string
	for word := range strings.FieldsSeq(words) {
		for _, suffix := range suffixes {
			names = append(names, word+suffix, "is"+word+suffix)
		}
	}
	return strings.Join(names, " ")
}

func timeNames(words string) string {
	return combined(words, "at", "on", "date", "time", "atutc", "onutc", "dateutc", "timeutc", "utc", "")
}

func isWord(words, value string) bool {
	return slices.Contains(strings.Fields(words), strings.ToLower(value))
}

// isLabel reports whether the column's type is one that a status may have.
func (c Column) isLabel() bool {
	return c.IsInteger() || slices.Contains([]string{"text", "varchar", "bpchar", "char", "name", "enum", "citext", "numeric"}, c.Kind)
}

// MarkLike returns the columns whose names say that a relay notes in them what it has sent, the most likely first.
func (cs Columns) MarkLike() Columns {
	flags := combined(sentWords, "")
	return slices.Concat(
		cs.Named(statusNames+" "+stateNames).Where(Column.isLabel),
		cs.Named(flags).Where(Column.IsInteger),
		cs.Named(flags+" status").Where(Column.IsBool),
		cs.Named(timeNames("completion "+sentWords)).Where(func(c Column) bool { return c.IsTime() && c.Nullable }),
		cs.Named(flags).Where(func(c Column) bool { return c.isLabel() && !c.IsInteger() }),
	)
}

// Marks is MarkLike without the columns in which a new row would look sent.
func (cs Columns) Marks() Columns {
	return cs.MarkLike().Where(func(c Column) bool { return !c.StartsSent() })
}

// StartsSent reports whether the column's default is a value that a relay would give to a row that it has sent.
func (c Column) StartsSent() bool {
	switch initial := ConstantOf(c.Default); {
	case c.IsTime(), c.Kind == "date":
		return c.Default != ""
	case c.IsBool():
		return initial == "true"
	case c.IsInteger():
		return initial == "1" && c.isNumericFlag()
	default:
		return isWord(sentWords, initial)
	}
}

// isNumericFlag reports whether the column is a number with a name such as published, in which 1 stands for true.
func (c Column) isNumericFlag() bool {
	return c.IsInteger() && len(Columns{c}.Named(combined(sentWords, ""))) > 0
}

// constant matches a constant as pg_get_expr prints it. Other defaults are not evaluated, because that would run the table's code as an administrator.
var (
	constant = regexp.MustCompile(`^\(*(?:'((?:[^']|'')*)'|(-?\d+|true|false))\)*(?:::[\w ."]+\)*)*$`)
	quoted   = regexp.MustCompile(`'((?:[^']|'')*)'`)
)

// ConstantOf returns the value of a default, or "" if it is no constant.
func ConstantOf(expression string) string {
	if m := constant.FindStringSubmatch(expression); m != nil {
		return strings.ReplaceAll(m[1], "''", "'") + m[2]
	}
	return ""
}

// Values is what a table tells of the values of its status.
type Values struct {
	Default string   // "" if the column has none, or not a constant
	Known   []string // the labels of its enum, the texts of its CHECK constraints, and the values of its rows
	Rows    Tally
}

// valuesSQL also looks through a domain.
const valuesSQL = `/* walferry:values */ select array(select enumlabel::text from pg_catalog.pg_enum where enumtypid in (atttypid, typbasetype)),
		coalesce((select string_agg(pg_get_expr(conbin, conrelid), ' ') from pg_catalog.pg_constraint
			where conrelid = attrelid and conkey = array[attnum] or contypid = atttypid), '')
	from pg_catalog.pg_attribute join pg_catalog.pg_type t on t.oid = atttypid where attrelid = $1 and attname = $2`

// Values reads the values of a status.
func (t *Table) Values(ctx context.Context, c Column) (v Values, err error) {
	var checks string
	if err := t.conn.QueryRow(ctx, valuesSQL, t.oid, c.Name).Scan(&v.Known, &checks); err != nil {
		return v, fmt.Errorf("read the values of column %s of table %s: %w", c.Name, t.Name, err)
	}
	v.Default, v.Rows = ConstantOf(c.Default), t.Tally(ctx, c, "")
	for _, text := range quoted.FindAllString(checks, -1) {
		if value := ConstantOf(text); value != "" {
			v.Known = append(v.Known, value)
		}
	}
	for _, row := range v.Rows.values {
		if row.value != nil {
			v.Known = append(v.Known, *row.value)
		}
	}
	slices.Sort(v.Known)
	v.Known = slices.Compact(v.Known)
	return v, nil
}

// Pending returns the value of rows that are not sent yet: the default, or else the only known value with such a name. It may be "".
func (v Values) Pending() string { return cmp.Or(v.Default, v.only(pendingWords)) }

// Sent returns the only known value whose name says that a row is sent, or "".
func (v Values) Sent() string { return v.only(sentWords) }

// SaysPending reports whether the name of a value says that a row is not sent yet.
func SaysPending(value string) bool { return isWord(pendingWords, value) }

func (v Values) only(words string) string {
	found := slices.DeleteFunc(slices.Clone(v.Known), func(value string) bool { return !isWord(words, value) })
	if len(found) != 1 {
		return ""
	}
	return found[0]
}

// List names some values for a message.
func List(values []string) string {
	return strings.Trim(fmt.Sprintf("%.40q", values[:min(len(values), listed)]), "[]")
}

// StatusColumn returns the column in which a polling relay seems to note what it has sent, or one without a name. Unlike a mark of walferry, it
// may have a time as a number or a date.
func (cs Columns) StatusColumn() Column {
	otherTimes := cs.Named(timeNames(sentWords)).Where(func(c Column) bool { return !c.StartsSent() && (c.isLabel() || c.Kind == "date" && c.Nullable) })
	return slices.Concat(cs.Marks(), otherTimes).First()
}
