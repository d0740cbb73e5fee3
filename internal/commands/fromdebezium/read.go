package fromdebezium

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/route/debezium"
)

// WorkerError is a mistake in Input.Worker.
type WorkerError struct{ Err error }

func (e WorkerError) Error() string { return "the worker's configuration: " + e.Err.Error() }

// read finds the connector and its worker in the files. The connector's file may have the worker too.
func read(in Input) (*importer, error) {
	found, err := parse(in.Connector)
	if err != nil {
		return nil, err
	}
	im := &importer{settings: map[string]string{}, names: map[string]string{}, examples: map[string]string{}}
	if in.Worker != nil {
		if im.worker, err = readWorker(in.Worker); err != nil {
			return nil, WorkerError{err}
		}
	}
	connector, err := chooseConnector(found, in.Name)
	if err != nil {
		return nil, err
	}
	if im.server = connector[serverClass].value != ""; !im.server && im.worker == nil {
		if im.worker, err = chooseWorker(found); err != nil {
			return nil, err
		}
	}
	im.settings["producer.bootstrap.servers"] = im.worker["bootstrap.servers"].value
	im.add("producer.", im.worker.below("producer."))
	for _, key := range []string{"exactly.once.source.support", "topic.creation.enable", elsewhere} {
		im.add(key, settings{"": im.worker[key]})
	}
	if im.server {
		im.addServer(connector)
		return im, nil
	}
	im.addConnector(connector)
	return im, nil
}

// addConnector adds the settings of a connector of Kafka Connect. Only those below producer.override replace the worker's for the producer.
func (im *importer) addConnector(connector settings) {
	const override = "producer.override."
	for key, s := range connector {
		if strings.HasPrefix(key, "producer.") && !strings.HasPrefix(key, override) {
			key = "ignored:" + key
		}
		im.add("", settings{key: s})
	}
	im.add("producer.", im.cut(override))
}

func readWorker(data []byte) (settings, error) {
	found, err := parse(data)
	if err != nil {
		return nil, err
	}
	worker, err := chooseWorker(found)
	if worker == nil && err == nil {
		err = errors.New("the file has no setting of a worker, such as bootstrap.servers, BOOTSTRAP_SERVERS or CONNECT_VALUE_CONVERTER, " +
			"and no KafkaConnect of Strimzi")
	}
	return worker, err
}

var (
	serverPrefix = regexp.MustCompile(`^debezium\.(?:sink\.kafka\.|((?:sink|format|transforms|predicates)\b))`)
	ofOnePart    = regexp.MustCompile(`^format\.(key|value|header)(\.|$)`)
)

// addServer adds the settings of Debezium Server. Those of the connector come first, because the others replace them.
func (im *importer) addServer(server settings) {
	im.add("", server.below("debezium.source."))
	im.converters = settings{}
	for key, s := range im.cut("converter.") {
		im.converters["converter."+key] = s
	}
	for _, name := range slices.Sorted(maps.Keys(server)) {
		switch s, key := server[name], serverPrefix.ReplaceAllString(name, "$1"); {
		case strings.HasPrefix(name, "debezium.source."):
		case key == name && key != elsewhere && !strings.HasPrefix(key, "%"):
			im.add("quarkus:", settings{key: s}) // the connector does not get it, whatever its name is
		case strings.HasPrefix(key, "format.") && !ofOnePart.MatchString(key):
			im.converters[key] = s
		default:
			im.add("", settings{key: s})
		}
	}
}

// add adds settings that are still to be translated, with a prefix before their keys.
func (im *importer) add(prefix string, more settings) {
	for key, s := range more {
		im.settings[prefix+key], im.names[prefix+key] = s.value, s.name
	}
}

// cut removes the settings that have a prefix and are not translated yet. It returns them by the rest of their keys.
func (im *importer) cut(prefix string) settings {
	inner := settings{}
	maps.DeleteFunc(im.names, func(key, name string) bool {
		rest, ok := strings.CutPrefix(key, prefix)
		if ok {
			inner[rest] = setting{im.settings[key], name}
			delete(im.settings, key)
		}
		return ok
	})
	return inner
}

// take returns the first of these settings that is set, and marks all as translated.
func (im *importer) take(keys ...string) (value string) {
	for _, key := range keys {
		value = cmp.Or(value, im.settings[key])
		delete(im.names, key)
	}
	return value
}

// value takes a setting and expands it.
func (im *importer) value(key, example string) string { return im.expand(key, im.take(key), example) }

var (
	placeholder  = regexp.MustCompile(`(\\|\$*)\$\{(?:([^{}]*)\})?`)
	variableName = regexp.MustCompile(`^[A-Za-z_]\w*$`)
	notInName    = regexp.MustCompile(`\W`)
)

// expand replaces the placeholders of Kafka Connect and Debezium Server in a setting with environment variables. example is a valid value for them.
func (im *importer) expand(key, text, example string) string {
	router, replacement := strings.CutSuffix(key, debezium.TopicReplacement)
	provided := 0
	return placeholder.ReplaceAllStringFunc(text, func(match string) string {
		parts := placeholder.FindStringSubmatch(match)
		name := strings.TrimPrefix(strings.TrimPrefix(parts[2], "strimzienv:"), "env:")
		switch {
		case replacement && debezium.HasGroup(im.settings[router+debezium.TopicRegex], name):
			return "${" + name + "}"
		case name == "":
			return strings.Replace(match, "${", "$${", 1)
		case im.server && parts[1] != "": // the $ is escaped
			return "$" + match[len(parts[1]):]
		case im.server:
			name, _, _ = strings.Cut(name, ":") // a default follows the colon
		}
		if !variableName.MatchString(name) {
			name = strings.ToUpper(notInName.ReplaceAllString(key, "_"))
			if provided++; provided > 1 {
				name += fmt.Sprint("_", provided)
			}
			im.notef("%s has a placeholder that walferry cannot resolve: it reads the environment variable %s instead", key, name)
		}
		example = cmp.Or(im.examples[name], example)
		if match != text && strings.Contains(text, "}:") {
			example = "1" // valid as a host and as a port
		}
		im.examples[name] = example
		return "${" + name + "}"
	})
}
