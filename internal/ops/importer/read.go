package importer

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/magiconair/properties"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/jsondepth"
	"github.com/walferry/walferry/route/debezium"
)

func read(in Input) (*importer, error) {
	file, err := parse(in.Connector)
	if err != nil {
		return nil, err
	}
	im := &importer{settings: map[string]string{}, names: map[string]string{}, examples: map[string]string{}}
	if im.worker, err = parse(in.Worker); err != nil {
		return nil, fmt.Errorf("the worker's configuration: %w", err)
	}
	im.settings["producer.bootstrap.servers"] = im.worker["bootstrap.servers"]
	for name, value := range im.worker {
		if strings.HasPrefix(name, "producer.") {
			im.settings[name], im.names[name] = value, name
		}
	}
	_, im.server = file["debezium.source.connector.class"]
	prefix := regexp.MustCompile(`^debezium\.(?:source\.|sink\.kafka\.)?|^(producer\.)override\.`)
	for name, value := range file {
		key := prefix.ReplaceAllString(name, "$1")
		im.settings[key], im.names[key] = strings.TrimSpace(value), name
	}
	return im, nil
}

// parse reads JSON or properties. It drops the errors of the parsers, because they quote the file.
func parse(data []byte) (map[string]string, error) {
	if err := config.CheckSize(data); err != nil {
		return nil, err
	}
	data = bytes.TrimPrefix(data, []byte("\ufeff"))
	if !bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")) {
		p, err := (&properties.Loader{Encoding: properties.UTF8, DisableExpansion: true}).LoadBytes(bytes.ReplaceAll(data, []byte("\r\n"), []byte("\n")))
		if err != nil {
			return nil, errors.New("the file is neither JSON nor Java properties")
		}
		return p.Map(), nil
	}
	if jsondepth.Of(data) > config.MaxDepth {
		return nil, fmt.Errorf("too deep: the limit is %d levels", config.MaxDepth)
	}
	var members map[string]json.RawMessage
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(data, &members)); ok {
		return nil, fmt.Errorf("line %d is not valid JSON", 1+bytes.Count(data[:syntax.Offset], []byte("\n")))
	}
	if inner := members["config"]; inner != nil {
		return parse(inner)
	}
	settings := map[string]string{}
	for name, raw := range members {
		var text string
		if json.Unmarshal(raw, &text) != nil { // a number or a boolean
			text = string(raw)
		}
		settings[name] = text
	}
	return settings, nil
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
		name := strings.TrimPrefix(parts[2], "env:")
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
		if example = cmp.Or(im.examples[name], example); match != text && strings.Contains(text, "}:") {
			example = "1" // valid as a host and as a port
		}
		im.examples[name] = example
		return "${" + name + "}"
	})
}
