package config

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
)

// DetailHashes returns short hashes of what [KeyHashes] does not show, by the same keys: which entry of a list has a value, the names of a
// webhook's headers, and the address of the schema registry. They are separate because a changed hash in KeyHashes would look like an edit after
// an upgrade.
func DetailHashes(c Config) map[string]string {
	db := c.Databases[0]
	webhooks := *cmp.Or(c.Sink.Webhook, &Webhooks{})
	values := keyValues{}
	addEntries(values, "outbox", slices.Concat(db.Outbox, db.Patterns), func(t Outbox) string { return t.Table })
	addEntries(values, "messages", db.Messages, func(m Messages) string { return m.Prefix })
	addEntries(values, "sink.webhook", webhooks, func(w Webhook) string { return hostAndPath(w.URL.Reveal()) })
	addEntries(values, "sink.sqs", *cmp.Or(c.Sink.SQS, &Queues{}), func(q Queue) string { return hostAndPath(q.URL) })
	if c.Sink.SNS != nil {
		addEntries(values, "sink.sns", *c.Sink.SNS, func(t SNSTopic) string { return t.ARN })
	}
	for i, w := range webhooks {
		for key, headers := range map[string]*Secrets{"sink.webhook.headers": w.Headers, "sink.webhook.header_files": w.HeaderFiles} {
			for _, name := range slices.Sorted(maps.Keys(headers.all())) {
				values[key] = fmt.Appendln(values[key], i, name)
			}
		}
	}
	values.add("kafka.schema_registry.url", reflect.ValueOf(hostAndPath(c.Kafka.SchemaRegistry.URL)))

	hashes := map[string]string{}
	for key, value := range values {
		hashes[key] = shortHash(value)
	}
	return hashes
}

// addEntries adds each value of a list with the name of its entry. It leaves out the keys in which all entries agree.
func addEntries[T any](values keyValues, list string, entries []T, nameOf func(T) string) {
	named := map[string][]string{}
	plain := map[string][]string{}
	for _, entry := range entries {
		own := keyValues{}
		own.add(list, reflect.ValueOf(entry))
		for key, value := range own {
			named[key] = append(named[key], nameOf(entry)+" "+string(value))
			plain[key] = append(plain[key], string(value))
		}
	}
	for key, all := range plain {
		allAgree := len(all) == len(entries) && len(slices.Compact(all)) == 1
		if !allAgree {
			values[key] = fmt.Append(nil, named[key])
		}
	}
}

// hostAndPath returns a URL without its login and its query, which may be secrets.
func hostAndPath(text string) string {
	u, err := url.Parse(text)
	if err != nil {
		return ""
	}
	return u.Host + u.Path
}
