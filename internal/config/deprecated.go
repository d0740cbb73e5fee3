package config

import "github.com/walferry/walferry/decode"

// typeHeader turns the deprecated key type_header into an entry of r.Headers.
func (d routingRules) typeHeader(path string, c *Config, r *Routing) {
	name, column := r.TypeHeader, r.Columns[decode.RoleType]
	d.header(path, name)
	switch other, taken := r.Headers[name]; {
	case name == "":
	case r.DebeziumOptions != nil:
		d.errorf(path, "must not be set together with debezium, whose options decide that: remove it")
	case name == c.Kafka.PositionHeader:
		d.errorf(path, "must not be the same as kafka.position_header")
	case taken && other != column:
		d.errorf(path, "must not name a header that headers fills from another column")
	case column == "":
		d.warnf(path, "is deprecated, and has no effect without columns.type: remove it")
	default:
		d.warnf(path, "is deprecated: write headers: {%q: %q}", name, column)
		if r.Headers == nil {
			r.Headers = map[string]string{}
		}
		r.Headers[name] = column
	}
}
