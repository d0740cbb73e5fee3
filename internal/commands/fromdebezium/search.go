package fromdebezium

import (
	"cmp"
	"errors"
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

// strimzi returns the connector or the worker that Strimzi makes of the spec of a KafkaConnector or a KafkaConnect.
func strimzi(kind, name string, spec any) (definition, error) {
	d := definition{settings: settings{}, name: name, worker: kind == "KafkaConnect"}
	if d.worker {
		d.fromKafkaConnect(spec)
	}
	values, err := texts(at(spec, "config"))
	for key, value := range values {
		d.settings[key] = setting{strings.TrimSpace(value), key}
	}
	if class := text(spec, "class"); class != "" {
		d.settings[connectorClass] = setting{class, "spec.class"}
	} else if !d.worker && err == nil {
		err = errors.New("a KafkaConnector has no spec.class")
	}
	return d, err
}

func (s settings) fromKafkaConnect(spec any) {
	set := func(key, value, name string, present bool) {
		if present {
			s[key] = setting{value, name}
		}
	}
	for _, key := range []string{"key.converter", "value.converter"} {
		set(key, jsonConverter, key, true)
	}
	set("bootstrap.servers", text(spec, "bootstrapServers"), "spec.bootstrapServers", true)
	set("config.storage.topic", "set", "spec.configStorageTopic", true)
	login, protocol := text(spec, "authentication", "type"), "PLAINTEXT"
	if at(spec, "tls") != nil {
		protocol = "SSL"
	}
	if login != "" && login != "tls" {
		protocol = "SASL_" + protocol
		set("producer.sasl.mechanism", strings.ToUpper(login), "spec.authentication.type", true)
		set("producer.sasl.jaas.config", `username="`+text(spec, "authentication", "username")+`"`, "spec.authentication", true)
	}
	set("producer.security.protocol", protocol, "spec.tls", true)
	set("producer.ssl.truststore.location", "set", "spec.tls.trustedCertificates", at(spec, "tls", "trustedCertificates") != nil)
	set("producer.ssl.keystore.location", "set", "spec.authentication", login == "tls")
	set("producer.interceptor.classes", "set", "spec.tracing", at(spec, "tracing") != nil) // it adds headers
}

// forRecords returns the settings of a worker that may decide where records go, and what they look like.
func (s settings) forRecords() settings {
	s = maps.Clone(s)
	maps.DeleteFunc(s, func(key string, _ setting) bool { return !workerKey.MatchString(key) })
	return s
}

// below returns the settings that have a prefix, by the rest of their keys.
func (s settings) below(prefix string) settings {
	inner := settings{}
	for key, one := range s {
		if rest, ok := strings.CutPrefix(key, prefix); ok {
			inner[rest] = one
		}
	}
	return inner
}

// fromDebeziumImage applies what the start script of Debezium's image for Kafka Connect does. It has variables without CONNECT_, and these
// replace the ones with it even if they are not set.
func (s settings) fromDebeziumImage(variables map[string]string) {
	if variables["BOOTSTRAP_SERVERS"]+variables["CONFIG_STORAGE_TOPIC"]+variables["KEY_CONVERTER"]+variables["VALUE_CONVERTER"] == "" {
		return
	}
	for _, name := range []string{"BOOTSTRAP_SERVERS", "CONFIG_STORAGE_TOPIC"} {
		if variables[name] != "" {
			s[dotted(name)] = setting{variables[name], name}
		}
	}
	for _, name := range []string{"KEY_CONVERTER", "VALUE_CONVERTER"} {
		key, class := dotted(name), cmp.Or(variables[name], jsonConverter)
		if variables["APICURIO_REGISTRY"] != "" {
			class = "io.apicurio.registry.utils.converter.AvroConverter"
		}
		if other := s[key]; other.value != "" && other.value != class {
			s[key+overridden] = other
		}
		s[key] = setting{class, name}
	}
}
