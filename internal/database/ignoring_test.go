package database

import (
	"slices"
	"testing"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
)

func ignoringSettings(t *testing.T) Settings {
	t.Helper()
	cfg, err := config.Parse("test.yaml", []byte(`
kafka: {brokers: ["h:1"]}
databases:
  - name: shop
    dsn: host=localhost
    slot: s
    publication: p
    ignore: {topics: [outbox.event.noise, logs, tenant.noise, renamed.noise]}
    messages: {prefix: outbox}
    outbox:
      - {table: outbox}
      - {table: logs, topic: logs}
      - {table: "t_*.outbox", topic: "tenant.{aggregatetype}"}
      - {table: former, debezium: {topic.prefix: shop, route.topic.replacement: "renamed.${routedByValue}"}}
`), nil)
	if err != nil {
		t.Fatal(err)
	}
	return Settings{Database: cfg.Databases[0], Kafka: cfg.Kafka}
}

func TestRowsAreIgnoredByTheTopicOfTheirTable(t *testing.T) {
	o := ignoringSettings(t)
	ignoring := o.Ignoring()
	pattern := o.Database.Patterns[0]
	pattern.Table = "t_1.outbox"
	for _, outbox := range append(o.Database.Outbox, pattern) {
		for _, kind := range []string{"noise", "order", "noise"} { // the last is remembered
			row := &table.Row{Event: decode.Event{Source: 99}}
			layout := decode.NewLayout(o.Table(outbox), &row.Event)
			for i := range layout.Columns {
				layout.Set(i, []byte(kind))
			}
			layout.Finish()
			if got, want := ignoring.Row(row), kind == "noise" || outbox.Table == "public.logs"; got != want {
				t.Errorf("%s in %s: got %t, want %t", kind, outbox.Table, got, want)
			}
		}
	}
}

// After some errors, an event has the values of the one before it, or a part of its own.
func TestBrokenEventIsIgnoredOnlyIfItsTopicIsCertain(t *testing.T) {
	ignoring := ignoringSettings(t).Ignoring()
	row := &decode.Event{AggregateType: []byte("noise"), Layout: &decode.Layout{Table: "outbox"}}
	message := &decode.Event{AggregateType: []byte("noise"), Layout: &decode.Layout{}, Source: 4}
	for name, test := range map[string]struct {
		ev     *decode.Event
		broken error
		want   bool
	}{
		"a message":                       {message, nil, true},
		"a message that cannot be read":   {message, &decode.ContractError{}, false},
		"a NULL from the WAL":             {row, &decode.ContractError{}, true},
		"a NULL from the table":           {row, &table.RowError{Kind: route.Invalid}, true},
		"a NULL from polling":             {row, &route.PoisonError{Kind: route.Invalid}, true},
		"a missing column":                {row, &decode.ContractError{AllRows: true}, false},
		"a row that Postgres cannot send": {row, &table.RowError{}, false},
		"a NULL in the topic":             {&decode.Event{Layout: row.Layout}, &decode.ContractError{}, false},
	} {
		if got := ignoring.Event(test.ev, test.broken); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}

// init creates a stream for each of them, and doctor checks them.
func TestUsedTopicsLackThoseThatAreIgnored(t *testing.T) {
	if used := ignoringSettings(t).UsedTopics(); slices.Contains(used, "logs") || !slices.Contains(used, "tenant.*") {
		t.Errorf("got %q, want tenant.* and not logs", used)
	}
}
