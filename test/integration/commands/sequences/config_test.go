package sequences

import (
	"cmp"
	"fmt"
	"maps"
	"os"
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

// A configFile is the walferry.yaml of one sequence.
type configFile struct {
	story             *story
	options           options
	db                *database
	broker            broker
	path, name, admin string

	drains      int  // seconds that reloads have added to drain_timeout
	marked      bool // polling has updated rows, so order_column stays after the switch
	unordered   bool // a table was rewritten, so only order_column orders the rows of several tables
	otherLimits bool // an edit has changed some limits

	onlyTopic string // an edit sends all rows there
	override  object // replaces keys of the entry
}

func (c *configFile) write() { c.writeWithout(nil) }

func (c *configFile) writeWithout(left *table) {
	var outbox []object
	for _, t := range either(c.options[pattern], []*table{{name: "t*.outbox"}}, c.db.tables) {
		if t != left {
			outbox = append(outbox, c.outbox(t.name))
		}
	}
	entry := object{"name": c.name, "dsn": c.db.dsn, "outbox": outbox}
	if c.drains > 0 {
		entry["drain_timeout"] = fmt.Sprint(30+c.drains, "s")
	}
	if c.options[retain] {
		entry["retain"] = object{"max_age": "1h"}
	}
	if c.options[catchUp] {
		entry["catch_up"], entry["catch_up_after"] = "auto", "256KiB"
	}
	if c.options[audited] {
		entry["audit"] = true
	}
	if c.options[keep] {
		entry["keep"] = keepFor.String()
	}
	if c.options[ignoresTopic] {
		entry["ignore"] = object{"topics": []string{"*.events." + ignorable}}
	}
	c.db.source.configure(entry)
	maps.Copy(entry, c.override)
	config := object{
		"databases": []object{entry},
		"delivery":  either(c.options[exactlyOnce], "exactly_once", "at_least_once"),
		"sink": object{
			"max_record": either(c.options[largeRecords], "64KiB", "1KiB"), "position_header": either(c.options[noPositions], "", "walferry-position"),
		},
		"checkpoint": object{"interval": "100ms"},
		"admin":      object{"listen": c.admin},
	}
	if c.otherLimits {
		config["sink"].(object)["max_buffered"] = "8MiB"
		config["checkpoint"].(object)["interval"] = "200ms"
	}
	c.broker.configure(config)
	text, err := yaml.Marshal(config)
	c.story.check(err)
	c.story.check(os.WriteFile(c.path, text, 0o600))
}

func (c *configFile) supports(o option) bool { return c.broker.supports(o) && c.db.source.supports(o) }

// refuse checks that walferry does not accept an option which the broker or the source lacks. Those of the servers are no business of walferry.
func refuse(w *world, o option) {
	if !slices.Contains([]option{exactlyOnce, retain, pattern, claimCheck, catchUp}, o) {
		return
	}
	w.options[o] = true
	w.config.write()
	w.story.expect(w.command("config validate"), exitConfig)
	w.options[o] = false
	w.config.write()
}

func (c *configFile) outbox(table string) object {
	o := c.options
	losesOrder := o[updates] || c.unordered && len(c.db.tables) > 1
	ordered := o[orderColumn] || c.marked || losesOrder && !c.db.polls()
	var allowed []string
	for _, topic := range []string{"a", ignorable, retired, remaining} {
		allowed = append(allowed, c.name+".events."+topic)
	}
	template := c.name + ".events." + cmp.Or(c.onlyTopic, "{aggregatetype}")
	if o[topicByValue] && c.onlyTopic == "" {
		template = "{aggregatetype}"
	}
	return object{
		"table":          table,
		"topic":          template,
		"time_column":    "at",
		"headers":        either(o[tenantHeader], object{"n": "n", "tenant": "tenant"}, object{"n": "n"}),
		"columns":        object{"payload": c.db.payload, "timestamp": either(o[oldTimestamps], "at", "")},
		"allowed_topics": either(o[onlyTopicA], allowed, []string{}),
		"tombstones":     either(o[noTombstones], "never", "on_null"),
		"order_column":   either(ordered, "n", ""),
		"on_poison":      either(o[deadLetter], "dead_letter", "halt"),
		"on_poison_kind": either(o[claimCheck], object{"too_large": "claim_check"}, object{}),
		"park_keys":      o[parkKeys],
	}
}
