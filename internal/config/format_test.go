package config

import (
	"strings"
	"testing"
)

func TestErrorsOfFormatsAndTokens(t *testing.T) {
	const registry, oauth = "schema_registry: {url: 'https://r'", "sasl: {mechanism: OAUTHBEARER, oauth: {"
	token := "token_file: " + write(t, "token", "hunter2\n")
	for _, test := range []struct{ table, kafka, want string }{
		{"content_type: text", "", "content_type must be the media type"},
		{"format: envelope, content_type: json", "", "content_type must be the media type"},
		{"cloudevents_source: /a", "", "cloudevents_source must be left out"},
		{"format: cloudevents_binary, cloudevents_source: '/{type}'", "", "must be a URI reference"},
		{"format: cloudevents_binary, cloudevents_source: '//{table.schema}/a'", "", "must be a URI reference"},
		{"format: cloudevents_binary, columns: {type: ''}", "", "columns.type is required"},
		{"format: cloudevents_binary, headers: {ce_a_b: c}", "", "ce_a_b must have another name"},
		{"format: cloudevents_binary, headers: {ce_id: c}", "", "ce_id must have another name"},
		{"schema: {version: 1}", "", "schema.type is required"},
		{"schema: {type: avro, version: 1}", "", "needs kafka.schema_registry.url"},
		{"schema: {type: avro}", registry + "}", "schema.version is required"},
		{"schema: {type: avro, version: 1, framed: true}", registry + "}", "version must be left out"},
		{"schema: {type: avro, version: 1, message: A}", registry + "}", "message must be left out"},
		{"schema: {type: avro, version: 1, subject: '{id}'}", registry + "}", "subject must be"},
		{"schema: {type: avro, version: 1}, format: envelope", registry + "}", "format must be payload or"},
		{"", "schema_registry: {url: 'https://u:hunter2@r'}", "without user and password"},
		{"", registry + ", password: hunter2}", "username is required"},
		{"", registry + ", username: u, password_file: hunter2}", "schema_registry.password_file names a file that cannot"},
		{"", registry + ", ca_file: /nowhere}", "schema_registry.ca_file names a file that cannot be read"},
		{"", oauth + "}}", "token_file is required, unless token_url"},
		{"", oauth + token + ", client_id: a}}", "must not be set together"},
		{"", oauth + token + ", extensions: {auth: hunter2}}}", "extensions.auth must have a name"},
		{"", oauth + "token_file: " + write(t, "json", `{"access_token":"hunter2"}`) + "}}", "just one token"},
		{"", oauth + "token_url: 'https://i', client_secret: hunter2}}", "client_id is required"},
		{"", "sasl: {mechanism: PLAIN, username: u, password: p, oauth: {" + token + "}}", "needs the mechanism OAUTHBEARER"},
	} {
		got := errorsOf(t, "databases: [{name: a, dsn: host=localhost, slot: s, publication: p, outbox: [{table: t, "+test.table+"}]}]\n"+
			"kafka: {brokers: ['h:1'], "+test.kafka+"}")
		if !strings.Contains(got, test.want) || strings.Contains(got, "\n") || strings.Contains(got, "hunter2") {
			t.Errorf("%s %s: got %q, want only %q", test.table, test.kafka, got, test.want)
		}
	}
}
