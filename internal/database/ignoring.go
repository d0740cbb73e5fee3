package database

import (
	"errors"
	"slices"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
)

// Ignoring decides which events ignore.topics leaves out. It goes by the name of the topic alone, so such an event is never poison: the name
// need not be legal or allowed, and no message is made. A nil *Ignoring ignores nothing. It is not safe for concurrent use.
type Ignoring struct {
	db      *config.Database
	sources []route.Source    // by decode.Event.Source
	tables  []config.Outbox   // the first of the sources
	decided []map[string]bool // by source, and then by what its template gives
	name    []byte            // scratch space
}

// maxDecided limits the remembered names of a source, and the length of each.
const maxDecided = 1000

// Event reports whether ev is ignored. broken is nil, or the error with which it was read.
func (i *Ignoring) Event(ev *decode.Event, broken error) bool {
	return i != nil && hasValues(ev, broken) && i.ignores(ev.Source, ev)
}

// Row is Event for a row that was read from its table. The table may have been found for a pattern after i was made.
func (i *Ignoring) Row(row *table.Row) bool {
	if i == nil || row.Unsent {
		return false
	}
	name := row.Table()
	source := slices.IndexFunc(i.tables, func(t config.Outbox) bool { return decode.Match(t.Table, name) })
	return source >= 0 && i.ignores(source, &row.Event)
}

// hasValues reports whether the values of ev are certain. Those of a broken event are only if it is a row that was read whole.
func hasValues(ev *decode.Event, broken error) bool {
	if broken == nil {
		return true
	}
	if contract, ok := errors.AsType[*decode.ContractError](broken); ok {
		isRow := ev.Layout != nil && ev.Layout.Table != ""
		return isRow && !contract.AllRows
	}
	if row, ok := errors.AsType[*table.RowError](broken); ok {
		return row.Kind != ""
	}
	return match.Of[*route.PoisonError](broken) // polling has found a NULL
}

func (i *Ignoring) ignores(source int, ev *decode.Event) bool {
	var err error
	if i.name, err = i.sources[source].Topic.Append(i.name[:0], ev); err != nil {
		return false // it has no topic
	}
	decided := i.decided[source]
	if ignored, ok := decided[string(i.name)]; ok {
		return ignored
	}
	topic := string(i.name)
	if rename := i.sources[source].Rename; rename != nil {
		topic = rename(topic)
	}
	ignored := config.Ignores(i.db.Ignore.Topics, i.sources[source].Allowed, topic)
	if len(decided) < maxDecided && len(i.name) < maxDecided {
		decided[string(i.name)] = ignored
	}
	return ignored
}
