package poll

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
)

// IDs is what is known of the ids of a table.
type IDs struct {
	Default string   // the expression of the column, or ""
	Sample  []string // the ids of some rows
}

var (
	// The third alternative matches the UUIDv7 that `walferry init` makes before Postgres 18.
	timeOrderedDefault = regexp.MustCompile(`(?i)v7|ulid|clock_timestamp`)
	risingDefault      = regexp.MustCompile(`^(pg_catalog\.)?uuidv7\(\)$`)
	randomDefault      = regexp.MustCompile(`^\(*([^(]*\.)?(gen_random_uuid|uuid_generate_v4|uuidv4)\(\)`)
	uuidVersion        = regexp.MustCompile(`(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?([0-9])[0-9a-f]{3}-?[89ab][0-9a-f]{3}-?[0-9a-f]{12}$`)
)

func (ids IDs) haveVersion(version string) bool {
	return slices.ContainsFunc(ids.Sample, func(id string) bool {
		match := uuidVersion.FindStringSubmatch(id)
		return match != nil && match[1] == version
	})
}

// TimeOrdered reports whether the ids begin with a time. Older rows may still have random ones.
func (ids IDs) TimeOrdered() bool {
	return timeOrderedDefault.MatchString(ids.Default) || ids.haveVersion("7")
}

// Rise reports whether the ids are known to rise within a session, also within a millisecond.
func (ids IDs) Rise() bool { return risingDefault.MatchString(ids.Default) && !ids.haveVersion("4") }

// mayShuffle reports whether ids are, or have been, random. Time-ordered ones may be so within a millisecond.
func (ids IDs) mayShuffle() bool {
	hasRandomRows := ids.haveVersion("4")
	endsRandomly := ids.TimeOrdered() && strings.Contains(ids.Default, "gen_random_uuid")
	return ids.Random() || hasRandomRows || endsRandomly
}

// Random reports whether the ids are known to have no order. The default counts only without rows, because a service may not use it.
func (ids IDs) Random() bool {
	if len(ids.Sample) == 0 {
		return randomDefault.MatchString(ids.Default)
	}
	return ids.haveVersion("4") && !ids.TimeOrdered()
}

// sortsByOwnOrder reports whether config.OwnOrder takes the place of the id. It does only if the table has an index of its pending rows on
// that column, as `walferry init` creates it. Otherwise each poll would sort all rows that wait.
func (t *Table) sortsByOwnOrder() bool {
	own := t.Columns[config.OwnOrder]
	allRowsWait := t.Progress.Column == ""
	isIndexed := own.Partial || own.Indexed && allRowsWait
	return t.Query.OrderColumn == "" && isIndexed && !t.countedID()
}

// SortingID returns the name of the id if that decides the order of the events of a key, and otherwise "". Call Describe first.
func (t *Table) SortingID() string {
	hasKey := t.Query.Table.Columns[decode.RoleAggregateID].Name != ""
	if !hasKey || t.Query.OrderColumn != "" || t.sortsByOwnOrder() {
		return ""
	}
	return t.id()
}

// CheckOrder returns an error if random ids may shuffle the events of a key. isSure is false for time-ordered ids.
// Call Describe first. If conn may not read the rows, the catalog decides alone.
func (t *Table) CheckOrder(ctx context.Context, conn *pgx.Conn) (_ *hint.Error, isSure bool) {
	if t.SortingID() == "" || t.countedID() {
		return nil, false
	}
	ids := IDs{Default: t.Columns[t.id()].Default}
	rows, _ := t.query(ctx, conn, "set local statement_timeout = '3s';", fmt.Sprintf("select %s::text from %s limit 1000", column(t.id()), t.from()))
	for _, row := range rows {
		ids.Sample = append(ids.Sample, string(row[0]))
	}
	if !ids.mayShuffle() {
		return nil, false
	}
	cure := "set outbox.order_column: " + config.OwnOrder
	if _, has := t.Columns[config.OwnOrder]; !has {
		cure = fmt.Sprintf("%s then %s. Or name a column whose values rise with each event of a key",
			database.AddOrderSQL(database.Published(t.Query.Table)), cure)
	}
	what := "random ids and no order_column, so polling shuffles"
	if !ids.Random() {
		what = "no order_column, and its ids are partly random, so polling may shuffle"
	}
	return &hint.Error{Reason: "table " + t.SQLName() + " has " + what + " the events of a key", Hint: cure}, ids.Random()
}
