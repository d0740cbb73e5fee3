package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route/debezium"
)

// replacementKey ends the YAML path of the one value in which ${NAME} may also be a group of a regular expression.
const replacementKey = ".debezium." + debezium.TopicReplacement

// debezium checks the block debezium of a source, and sets the options that follow from it.
func (d routingRules) debezium(path string, c *Config, r *Routing) {
	if len(r.Debezium) == 0 {
		return
	}
	block := path + ".debezium."
	d.debeziumKeys(block, r.Debezium)
	var err error
	r.Debezium[debezium.TopicReplacement], err = expand(r.Debezium[debezium.TopicReplacement], func(name string) (string, bool) {
		if debezium.HasGroup(r.Debezium[debezium.TopicRegex], name) {
			return "${" + name + "}", true
		}
		return d.env(name)
	})
	if err != nil {
		d.errorf(path+replacementKey, "%v, or a group of %s", err, debezium.TopicRegex)
	}
	o := debezium.Parse(r.Debezium, func(key, problem string) { d.errorf(block+key, "%s", problem) })
	r.DebeziumOptions, r.Topic, r.AllowNullKey = o, o.Topic, true
	replaced := []string{"topic", "headers", "allow_null_key", "bytea_key", "tombstones", "format", "schema", "columns.version"}
	for role, column := range o.Roles {
		r.Columns[decode.Role(role)], replaced = column, append(replaced, "columns."+role)
	}
	for _, key := range replaced {
		if _, set := d.nodes[path+"."+key]; set {
			d.errorf(path+"."+key, "must not be set together with debezium, whose options decide that: remove it")
		}
	}
	for _, name := range o.Headers() {
		if name == c.Kafka.PositionHeader || strings.HasPrefix(name, "walferry-") {
			d.errorf(block+"table.fields.additional.placement", "must not name a header of walferry's own")
		}
	}
}

// debeziumKeys reports the keys of a block that are no options.
func (d routingRules) debeziumKeys(prefix string, block map[string]string) {
	var names, former []string
	for _, o := range debezium.Known() {
		names, former = append(names, o.Name), append(former, o.Former)
	}
	for key := range block {
		if slices.Contains(names, key) || key != "" && slices.Contains(former, key) {
			continue
		}
		hint := ""
		if name := nearest(key, names); name != "" {
			hint = fmt.Sprintf("did you mean %q? ", name)
		}
		d.errorf(prefix+key, "is unknown: %sdocs/reference/debezium.md lists the options", hint)
	}
}
