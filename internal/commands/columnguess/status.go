package columnguess

import (
	"cmp"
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

// allUnsentExcept reports whether each other value is known to mean that a row is still to be sent.
func (v Values) allUnsentExcept(sent string) bool {
	hasUnclearValue := slices.ContainsFunc(v.Known, func(value string) bool {
		return value != sent && value != v.Default && !isWord(pendingWords+" "+attemptedWords, Simplified(value))
	})
	hasNull := slices.ContainsFunc(v.Rows.values, func(row tallied) bool { return row.value == nil })
	hasUnclearNull := hasNull && v.Pending() != "" // such rows may be older than the column
	return !hasUnclearValue && !hasUnclearNull && !v.Rows.partial
}
