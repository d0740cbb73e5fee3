package fromdebezium

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/walferry/walferry/internal/route/debezium"
)

const jsonConverter = "org.apache.kafka.connect.json.JsonConverter"

// converter returns the preset for the key, the value or the headers of a record. The options of the converter that it does not translate stay
// in im.names, with the prefix that they have in Kafka Connect.
func (im *importer) converter(part string) (string, error) {
	find := im.connectConverter
	if im.server {
		find = im.serverConverter
	}
	class, schemas := find(part), im.take(part+".converter.schemas.enable")
	switch name := preset(class, schemas); {
	case name != "":
		return name, nil
	case strings.Contains(class, "${"):
		return "", fmt.Errorf("the converter for the %s is a placeholder: write its value instead", part)
	case preset(class, "") != "":
		return "", fmt.Errorf("schemas.enable of the converter for the %s must be true or false, without a placeholder", part)
	}
	return "", fmt.Errorf("the converter for the %s has no equivalent: walferry has those for strings, JSON and bytes. "+
		"For CloudEvents, Avro and Protobuf, docs/guides/records.md shows walferry's own formats, whose records differ from Debezium's", part)
}

// connectConverter returns the class of a converter. A connector's own options for it count only if the connector names the class.
func (im *importer) connectConverter(part string) string {
	key := part + ".converter"
	if class := im.take(key); class != "" {
		return class
	}
	class, options := im.worker[key].value, im.worker.below(key+".")
	if class == "" && part == "header" {
		class = "SimpleHeaderConverter"
	} else if class == "" {
		class = jsonConverter
		im.differsf("%s is a setting of the worker, and JSON with schemas is assumed: name the worker's properties or variables with --worker", key)
	}
	for option, own := range im.cut(key + ".") {
		same := strings.EqualFold(own.value, options[option].value) ||
			option == "schemas.enable" && preset(class, own.value) == preset(class, options[option].value)
		if !same {
			im.differsf("%s: Kafka Connect ignores it, because the connector does not set %s; so does walferry", own.name, key)
		}
	}
	im.add(key+".", options)
	return class
}

// serverConverter is connectConverter for Debezium Server. That collects the options of a converter in four places, of which the last wins.
func (im *importer) serverConverter(part string) string {
	key, format := part+".converter", "format."+part
	if serializer := im.take("producer." + part + ".serializer"); part != "header" && !strings.HasPrefix(serializer, "org.apache.kafka.common.serialization.") {
		im.differsf("producer.%s.serializer is not one of Kafka's own: walferry sends the bytes of the converter", part)
	}
	for _, options := range []settings{im.converters.below("converter."), im.cut(key + "."), im.converters.below("format."), im.cut(format + ".")} {
		im.add(key+".", options)
	}
	class := cmp.Or(im.take(key+".class", format), debezium.JSON)
	name := im.names[key]
	if bare := im.take(key); bare != "" && preset(bare, "") != preset(class, "") {
		im.differsf("%s: Debezium Server ignores it, and goes by debezium.%s; so does walferry", name, format)
	}
	return class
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
