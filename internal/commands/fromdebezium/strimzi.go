package fromdebezium

import (
	"errors"
	"strings"
)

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
