package fromdebezium

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// setting is the value of a property, and what the file calls the property.
type setting struct{ value, name string }

// settings are by the names of their properties.
type settings map[string]setting

// definition is a connector, a Debezium Server or a worker that a file has.
type definition struct {
	settings
	name   string // may be empty
	worker bool
}

const (
	connectorClass = "connector.class"
	serverClass    = "debezium.source." + connectorClass
	// elsewhere is the key of a made-up setting, which says that a container has variables that the file does not show.
	elsewhere = "variables.elsewhere"
)

var workerKey = regexp.MustCompile(`^(bootstrap\.servers|config\.storage\.topic|(key|value|header)\.converter(\..*)?|producer\..*)$`)

// define returns the connector and the worker that properties and variables configure, if any. Variables win over properties, and those
// of other programs are left out.
func define(name string, values map[string]string) (found []definition) {
	plain, ofServer, ofWorker := settings{}, settings{}, settings{}
	for key, value := range values {
		s := setting{strings.TrimSpace(value), key}
		switch parts := serverName.FindStringSubmatch(key); {
		case !anyVariable.MatchString(key):
			plain[key] = s
		case parts != nil && parts[1] != "":
			ofServer["%"+dotted(key[1:])] = s
		case parts != nil:
			ofServer[dotted(key)] = s
		case strings.HasPrefix(key, workerPrefix):
			ofWorker[dotted(key[len(workerPrefix):])] = s
		}
	}
	ofWorker.fromDebeziumImage(values)
	maps.Copy(plain, ofServer)
	if plain.class() != "" {
		found, plain = append(found, definition{settings: plain, name: cmp.Or(values["name"], name)}), settings{}
	}
	maps.Copy(plain, ofWorker)
	if len(plain.forRecords()) > 0 {
		found = append(found, definition{settings: plain, name: name, worker: true})
	}
	return found
}

func (s settings) class() string { return cmp.Or(s[serverClass].value, s[connectorClass].value) }

// search adds the definitions in a tree of JSON or YAML to found. name is the nearest name above the tree.
func search(tree any, name string, found []definition) (_ []definition, err error) {
	if list, ok := tree.([]any); ok {
		for i := 0; i < len(list) && err == nil; i++ {
			found, err = search(list[i], name, found)
		}
		return found, err
	}
	object, _ := tree.(map[string]any)
	name = cmp.Or(text(object, "metadata", "name"), text(object, "name"), name)
	if kind := text(object, "kind"); kind == "KafkaConnector" || kind == "KafkaConnect" {
		d, err := strimzi(kind, name, at(object, "spec"))
		return append(found, d), err
	}
	if object[connectorClass] != nil || object[serverClass] != nil {
		values, err := texts(object)
		return append(found, define(name, values)...), err
	}
	found = append(found, define(name, variablesOf(tree))...)
	for _, key := range slices.Sorted(maps.Keys(object)) {
		if found, err = searchMember(object, key, name, found); err != nil {
			return nil, err
		}
	}
	return found, nil
}

func searchMember(object map[string]any, key, name string, found []definition) ([]definition, error) {
	switch member := object[key]; {
	case key == "services": // of Compose
		services, _ := member.(map[string]any)
		var err error
		for _, service := range slices.Sorted(maps.Keys(services)) {
			if found, err = search(services[service], service, found); err != nil {
				return nil, err
			}
		}
		return found, nil
	case strings.HasPrefix(key, "x-"): // Compose uses it only where an alias names it
		return found, nil
	case key == "environment" || strings.EqualFold(key, "env"):
		return append(found, container(object, key, name)...), nil
	case strings.HasSuffix(key, ".properties"): // in a ConfigMap
		inner, err := parseLines(text(member))
		for _, d := range inner {
			d.name = cmp.Or(d.name, name)
			found = append(found, d)
		}
		return found, err
	default:
		return search(member, name, found)
	}
}

// container returns what the variables of a container configure. They are in object[key].
func container(object map[string]any, key, name string) []definition {
	variables := variablesOf(object[key])
	if key == "environment" {
		for name, value := range variables {
			variables[name] = strings.NewReplacer("$${", "$${", "$$", "$").Replace(value) // expand knows the escaped placeholder
		}
	}
	found := define(name, variables)
	for _, other := range []string{"env_file", "envFrom"} {
		if len(found) > 0 && object[other] != nil {
			found[0].settings[elsewhere] = setting{"set", other}
		}
	}
	return found
}

// variablesOf reads variables from a mapping, a list of NAME=value, or a list as in Kubernetes. One without a value gets it from outside.
func variablesOf(tree any) map[string]string {
	variables := map[string]string{}
	set := func(name, value string, given bool) {
		if !given {
			value = "${" + name + "}"
		}
		if anyVariable.MatchString(name) {
			variables[name] = withBraces(value)
		}
	}
	object, _ := tree.(map[string]any)
	for name, value := range object {
		set(name, text(value), value != nil)
	}
	list, _ := tree.([]any)
	for _, item := range list {
		set(strings.Cut(text(item), "="))
		set(text(item, "name"), text(item, "value"), at(item, "valueFrom") == nil)
	}
	return variables
}

// at returns the value below these keys, or nil.
func at(tree any, keys ...string) any {
	for _, key := range keys {
		object, _ := tree.(map[string]any)
		tree = object[key]
	}
	return tree
}

// text returns the text, number or boolean below these keys, or "".
func text(tree any, keys ...string) string {
	switch value := at(tree, keys...).(type) {
	case nil, []any, map[string]any:
		return ""
	default:
		return fmt.Sprint(value)
	}
}

// texts returns the properties in a mapping.
func texts(tree any) (map[string]string, error) {
	object, _ := tree.(map[string]any)
	values := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(object)) {
		switch object[key].(type) {
		case []any, map[string]any:
			return nil, fmt.Errorf("%s must be a text: put it in quotes, and if the file is a template, fill it in first", shown(key))
		}
		values[key] = text(object[key])
	}
	return values, nil
}
