package sequences

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/goccy/go-yaml"
)

type object = map[string]any

func either[T any](condition bool, yes, no T) T {
	if condition {
		return yes
	}
	return no
}

func (w *world) configPath() string { return filepath.Join(w.dir, "walferry.yaml") }

func (w *world) writeConfig() { w.writeConfigWithout(nil) }

func (w *world) writeConfigWithout(left *table) {
	var outbox []object
	for _, t := range either(w.options[pattern], []*table{{name: "*.outbox"}}, w.tables) {
		if t != left {
			outbox = append(outbox, w.outboxConfig(t.name))
		}
	}
	database := object{"name": w.name, "dsn": w.dsn, "outbox": outbox}
	if w.drains > 0 {
		database["drain_timeout"] = fmt.Sprint(30+w.drains, "s")
	}
	if w.options[retain] {
		database["retain"] = object{"max_age": "1h"}
	}
	if w.options[catchUp] {
		database["catch_up"], database["catch_up_after"] = "auto", "256KiB"
	}
	w.source.configure(database)
	config := object{
		"databases": []object{database},
		"delivery":  either(w.options[exactlyOnce], "exactly_once", "at_least_once"),
		"sink": object{
			"max_record": either(w.options[largeRecords], "64KiB", "1KiB"), "position_header": either(w.options[noPositions], "", "walferry-position"),
		},
		"checkpoint": object{"interval": "100ms"},
		"admin":      object{"listen": w.admin},
	}
	w.broker.configure(config)
	text, err := yaml.Marshal(config)
	w.check(err)
	w.check(os.WriteFile(w.configPath(), text, 0o600))
}

func (w *world) supports(o option) bool { return w.broker.supports(o) && w.source.supports(o) }

// refuse checks that walferry does not accept an option which the broker or the source lacks. Those of the servers are no business of walferry.
func refuse(w *world, o option) {
	if !slices.Contains([]option{exactlyOnce, retain, pattern, claimCheck, catchUp}, o) {
		return
	}
	w.options[o] = true
	w.writeConfig()
	w.expect(w.command("config validate"), exitConfig)
	w.options[o] = false
	w.writeConfig()
}

func (w *world) outboxConfig(table string) object {
	o := w.options
	return object{
		"table":          table,
		"topic":          w.name + ".events.{aggregatetype}",
		"time_column":    "at",
		"headers":        either(o[tenantHeader], object{"n": "n", "tenant": "tenant"}, object{"n": "n"}),
		"columns":        object{"payload": w.payload, "timestamp": either(o[oldTimestamps], "at", "")},
		"allowed_topics": either(o[onlyTopicA], []string{w.name + ".events.a"}, []string{}),
		"tombstones":     either(o[noTombstones], "never", "on_null"),
		"order_column":   either(o[orderColumn] || w.marked || w.unordered && !w.polls() && len(w.tables) > 1, "n", ""),
		"on_poison":      either(o[deadLetter], "dead_letter", "halt"),
		"on_poison_kind": either(o[claimCheck], object{"too_large": "claim_check"}, object{}),
		"park_keys":      o[parkKeys],
	}
}
