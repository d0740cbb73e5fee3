package deadends

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/testkit/receiver"
)

// settings are a configuration file: YAML values by key. Two keys are special. An outbox.table that is a mapping is a table beside outbox, and
// databases is the name of a second entry.
type settings map[string]string

func settingsOf(c cell) settings {
	s := settings{
		"name": "$NAME", "dsn": "'$DSN'", "source": c.source.Name, "slot": "$NAME", "publication": "p", "checkpoint.interval": "100ms",
		"outbox.topic": "'$NAME.{aggregatetype}'", "outbox.order_column": "seq", "outbox.time_column": "created",
	}
	maps.Copy(s, map[string]settings{
		"kafka":   {"kafka.brokers": "'$BROKER'", "kafka.dead_letter_topic": "$NAME-dead", "checkpoint.topic": "$NAME-state"},
		"nats":    {"sink.nats.url": "'$BROKER'"},
		"webhook": {"sink.webhook.url": "'$BROKER'", "sink.webhook.secret": receiver.Secret},
	}[c.broker])
	return s
}

// mapping returns the keys below a prefix in flow style, without the outer braces. It leaves out the sections in except.
func (s settings) mapping(prefix string, except ...string) string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(s)) {
		rest, below := strings.CutPrefix(key, prefix)
		name, _, nested := strings.Cut(rest, ".")
		switch {
		case !below || s[key] == "" || slices.Contains(except, name):
		case nested:
			pairs = append(pairs, name+": {"+s.mapping(prefix+name+".")+"}")
		default:
			pairs = append(pairs, name+": "+s[key])
		}
	}
	return strings.Join(slices.Compact(pairs), ", ")
}

// yaml returns the file. Each entry has its own destination.
func (s settings) yaml() string {
	s = maps.Clone(s)
	position := "slot: $NAME_partner, publication: p"
	if s["source"] == "poll" {
		position = "source: poll"
		delete(s, "slot")
		delete(s, "publication")
	}
	if s["messages.prefix"] != "" {
		s["messages.topic"] = s["outbox.topic"]
	}
	table := cmp.Or(s["outbox.table"], "outbox")
	beside := ""
	if strings.HasPrefix(table, "{") {
		beside = ", " + table
		table = "outbox"
	}
	text := fmt.Sprintf("databases:\n- {%s, outbox: [{table: %s, %s}%s]}\n", s.mapping("", "outbox", "databases"), table, s.mapping("outbox.", "table"), beside)
	if name := s["databases"]; name != "" {
		text += fmt.Sprintf("- {name: %s, dsn: '$DSN', %s, outbox: [{table: outbox}], sink: {file: partner}, state: {store: postgres}}\n", name, position)
	}
	return text
}
