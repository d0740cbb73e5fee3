package fromdebezium

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/walferry/walferry/internal/route/debezium"
)

const jsonConverter = "org.apache.kafka.connect.json.JsonConverter"

// A part is "key", "value" or "header". Each part of a record has a converter of its own.
const headerPart = "header"

// converter returns the preset for a part of a record. The options of the converter that it does
// not translate stay in im.names, with the prefix that they have in Kafka Connect.
func (im *importer) converter(part string) (string, error) {
	var class string
	if im.server {
		class = im.serverConverter(part)
	} else {
		class = im.connectConverter(part)
	}
	schemasEnable := im.take(part + ".converter.schemas.enable")
	if name := preset(class, schemasEnable); name != "" {
		return name, nil
	}

	isPlaceholder := strings.Contains(class, "${")
	isKnownClass := preset(class, "") != ""
	switch {
	case isPlaceholder:
		return "", fmt.Errorf("the converter for the %s is a placeholder: write its value instead", part)
	case isKnownClass:
		return "", fmt.Errorf("schemas.enable of the converter for the %s must be true or false, without a placeholder", part)
	}
	return "", fmt.Errorf("the converter for the %s has no equivalent: walferry has those for strings, JSON and bytes. "+
		"For CloudEvents, Avro and Protobuf, docs/guides/records.md shows walferry's own formats, whose records differ from Debezium's", part)
}

// connectConverter returns the class of a converter in Kafka Connect.
// The connector's own options for it count only if the connector also names the class.
// Otherwise those of the worker take their place.
func (im *importer) connectConverter(part string) string {
	key := part + ".converter"
	if class := im.take(key); class != "" {
		return class
	}
	class := im.workerConverter(part)
	ofWorker := im.worker.below(key + ".")
	for option, ignored := range im.cut(key + ".") {
		if !haveSameEffect(class, option, ignored.value, ofWorker[option].value) {
			im.differsf("%s: Kafka Connect ignores it, because the connector does not set %s; so does walferry", ignored.name, key)
		}
	}
	im.add(key+".", ofWorker)
	return class
}

// workerConverter returns the class that the worker has for a part, or else the usual one.
func (im *importer) workerConverter(part string) string {
	key := part + ".converter"
	if class := im.worker[key].value; class != "" {
		return class
	}
	if part == headerPart {
		return "SimpleHeaderConverter"
	}
	im.differsf("%s is a setting of the worker, and JSON with schemas is assumed: name the worker's properties or variables with --worker", key)
	return jsonConverter
}

// haveSameEffect reports whether two values of a converter's option give the same records.
func haveSameEffect(class, option, a, b string) bool {
	if strings.EqualFold(a, b) {
		return true
	}
	return option == "schemas.enable" && preset(class, a) == preset(class, b)
}

// serverConverter is connectConverter for Debezium Server, which calls a converter a format.
func (im *importer) serverConverter(part string) string {
	key := part + ".converter"
	format := "format." + part
	im.checkSerializer(part)

	// It collects the options in four places, and a later one wins.
	places := []settings{
		im.converters.below("converter."),
		im.cut(key + "."),
		im.converters.below("format."),
		im.cut(format + "."),
	}
	for _, options := range places {
		im.add(key+".", options)
	}
	class := cmp.Or(im.take(key+".class", format), debezium.JSON)

	nameInFile := im.names[key] // take removes it
	ignoredClass := im.take(key)
	if ignoredClass != "" && preset(ignoredClass, "") != preset(class, "") {
		im.differsf("%s: Debezium Server ignores it, and goes by debezium.%s; so does walferry", nameInFile, format)
	}
	return class
}

// checkSerializer reports a serializer of Debezium Server that may change the converter's bytes.
func (im *importer) checkSerializer(part string) {
	serializer := im.take("producer." + part + ".serializer")
	isKafkasOwn := strings.HasPrefix(serializer, "org.apache.kafka.common.serialization.")
	if part != headerPart && !isKafkasOwn {
		im.differsf("producer.%s.serializer is not one of Kafka's own: walferry sends the bytes of the converter", part)
	}
}

// preset returns the preset for a converter's class or a format of Debezium Server, or "".
func preset(class, schemasEnable string) string {
	withoutPackage := class[strings.LastIndex(class, ".")+1:]
	switch strings.ToLower(withoutPackage) {
	case "stringconverter", "simplestring":
		return debezium.String
	case "simpleheaderconverter":
		return debezium.Simple
	case "bytearrayconverter", "binarydataconverter", "bytebufferconverter", debezium.Binary:
		return debezium.Binary
	case "jsonconverter", "jsonbytearray", debezium.JSON:
		return jsonPreset(schemasEnable)
	}
	return ""
}

// jsonPreset returns the preset of the JSON converter, or "" for an invalid schemas.enable.
func jsonPreset(schemasEnable string) string {
	switch strings.ToLower(schemasEnable) {
	case "", "true":
		return debezium.JSONSchema
	case "false":
		return debezium.JSON
	}
	return ""
}
