package importer

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/walferry/walferry/route/debezium"
)

// block returns the configuration block debezium, and whether logical messages are events.
func (im *importer) block() (block section, messages bool, err error) {
	prefixes := im.transforms()
	if prefixes[debezium.Router] == "" {
		return nil, false, errors.New("transforms has no io.debezium.transforms.outbox.EventRouter: walferry publishes outboxes, not changes of any table")
	}
	runtime, converter := "connect", im.connectConverter
	if im.server {
		runtime, converter = "server", im.serverConverter
	}
	block.set("runtime", runtime)
	for _, part := range []string{"key", "value", "header"} {
		name := preset(converter(part))
		if name == "" {
			return nil, false, fmt.Errorf("the converter for the %s has no equivalent: walferry has those for strings, JSON and bytes. "+
				"For CloudEvents, Avro and Protobuf, docs/events.md shows walferry's own formats, whose records differ from Debezium's", part)
		}
		block.set(part+".converter", name)
	}
	for _, o := range debezium.Known() {
		if prefix, ok := prefixes[o.Owner]; ok {
			block.set(o.Name, im.option(prefix, o))
		}
	}
	if im.settings["extended.headers.enabled"] == "" {
		im.notef("records get the headers __debezium.context.*, as from Debezium 3.6; if yours writes none, set extended.headers.enabled: false")
	}
	return block, prefixes[debezium.Decoder] != "", nil
}

func (im *importer) option(prefix string, o debezium.Option) any {
	key := prefix + o.Name
	if im.settings[key] == "" && o.Former != "" && im.settings[prefix+o.Former] != "" {
		say := im.notef
		if o.Name == "table.field.event.key" { // a wrong key changes partitions and order
			say = im.differsf
		}
		say("%s is taken as %s, its later name: remove it if your version of Debezium ignores the former one", o.Former, o.Name)
	}
	value := im.expand(key, im.take(key, prefix+o.Former), cmp.Or(strings.Split(o.Values, "|")[0], "x"))
	if o.Name == "table.op.invalid.behavior" && value != "" {
		im.notef("%s: walferry ignores an UPDATE of an outbox row; it neither logs it nor stops", o.Name)
	}
	if value == "true" || value == "false" {
		return value == "true"
	}
	return value
}

// transforms returns the prefix of the settings for each part of Debezium that is in use.
func (im *importer) transforms() map[debezium.Owner]string {
	prefixes := map[debezium.Owner]string{debezium.Connector: ""}
	owners := map[string]debezium.Owner{
		"io.debezium.transforms.outbox.EventRouter":                                       debezium.Router,
		"io.debezium.connector.postgresql.transforms.DecodeLogicalDecodingMessageContent": debezium.Decoder,
	}
	for name := range strings.FieldsSeq(strings.ReplaceAll(im.take("transforms"), ",", " ")) {
		prefix := "transforms." + name + "."
		if owner, ok := owners[im.take(prefix+"type")]; ok && prefixes[owner] == "" {
			prefixes[owner] = prefix
		} else {
			im.differsf("transforms.%s: walferry does not run this transform", name)
		}
	}
	return prefixes
}

// connectConverter returns the class and schemas.enable of the converter for a part of the record. A connector's own settings for a
// converter count only if it names the class.
func (im *importer) connectConverter(part string) (class, schemas string) {
	key, option := part+".converter", part+".converter.schemas.enable"
	switch {
	case im.settings[key] != "":
		return im.take(key), im.take(option)
	case im.worker[key] != "":
		decimals := key + ".decimal.format"
		im.settings[decimals], im.names[decimals] = im.worker[decimals], decimals
		return strings.TrimSpace(im.worker[key]), strings.TrimSpace(im.worker[option])
	case part == "header":
		return "SimpleHeaderConverter", ""
	}
	im.differsf("%s is a setting of the worker, and JSON with schemas is assumed: name the worker's properties with --worker", key)
	return debezium.JSON, ""
}

// serverConverter is connectConverter for Debezium Server.
func (im *importer) serverConverter(part string) (class, schemas string) {
	key := "format." + part
	if part == "header" {
		class = im.take(key + ".class")
	} else if serializer := im.take("producer." + part + ".serializer"); !strings.HasPrefix(serializer, "org.apache.kafka.common.serialization.") {
		im.differsf("producer.%s.serializer is not one of Kafka's own: walferry sends the bytes of the converter", part)
	}
	return cmp.Or(class, im.take(key), debezium.JSON), im.take(key+".schemas.enable", "format.schemas.enable")
}

// preset returns the preset for a converter's class or a format of Debezium Server, or "".
func preset(class, schemas string) string {
	switch strings.ToLower(class[strings.LastIndex(class, ".")+1:]) {
	case "stringconverter", "simplestring":
		return debezium.String
	case "simpleheaderconverter":
		return debezium.Simple
	case "bytearrayconverter", "binarydataconverter", "bytebufferconverter", debezium.Binary:
		return debezium.Binary
	case "jsonconverter", "jsonbytearray", debezium.JSON:
		return map[string]string{"": debezium.JSONSchema, "true": debezium.JSONSchema, "false": debezium.JSON}[strings.ToLower(schemas)]
	}
	return ""
}
