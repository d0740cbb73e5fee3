package config

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
)

func shortHash(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:4])
}

// Address says where a result of [Alone] publishes. hosts has no secret. hash also covers the paths of URLs, but no login and no query.
// Both are "" if the address is in a file that cannot be read.
func Address(c Config) (hosts, hash string) {
	var shown, whole []string
	add := func(host, path string) {
		shown = append(shown, host)
		whole = append(whole, host+" "+path)
	}
	urls := c.Sink.NATS.Servers()
	for _, w := range *cmp.Or(c.Sink.Webhook, &Webhooks{}) {
		urls = append(urls, w.URL.Reveal())
	}
	for _, q := range *cmp.Or(c.Sink.SQS, &Queues{}) {
		urls = append(urls, q.URL)
	}
	for _, text := range urls {
		if u, err := url.Parse(text); err == nil && u.Host != "" {
			add(u.Host, u.Path)
		}
	}
	switch {
	case c.Sink.File != "":
		add(c.Sink.File, "")
	case c.Sink.SNS != nil:
		for _, topic := range *c.Sink.SNS {
			add(topic.ARN, "")
		}
	case c.Sink.RabbitMQ.IsSet():
		login, err := c.Sink.RabbitMQ.Load()
		if err != nil {
			return "", ""
		}
		for _, node := range login.Nodes() {
			add(node.Addr, node.VHost)
		}
	case c.Sink.IsKafka():
		for _, broker := range c.Kafka.Brokers {
			add(broker, "")
		}
	}
	slices.Sort(shown)
	slices.Sort(whole)
	return strings.Join(slices.Compact(shown), ", "), shortHash(fmt.Append(nil, whole))
}

const firstCompression = "lz4"

// withFirstDefaults gives each missing key the default that it had first. Hashes are stored, so those of a file must stay when a default changes.
func withFirstDefaults(c Config) Config {
	if c.Kafka.compressionUnset {
		c.Kafka.Compression = firstCompression
	}
	return c
}

// KeyHashes returns a short hash for each key of a result of [Alone], such as "outbox.topic". One hash covers the values of all
// entries of a list. It leaves out empty values and most defaults, and like [Fingerprint] also secrets, logins and paths.
func KeyHashes(c Config) map[string]string {
	c = withFirstDefaults(c)
	standard := defaults[Config]()
	standard.Kafka.Compression = firstCompression
	standard.Databases = []Database{defaults[Database]()}
	standard.Databases[0].Outbox = []Outbox{defaults[Outbox]()}
	ofDefaults := hashKeys(standard)

	hashes := hashKeys(c)
	maps.DeleteFunc(hashes, func(key, hash string) bool { return ofDefaults[key] == hash })
	return hashes
}

// OrderColumnIn returns the outbox.order_column that a result of [KeyHashes] stands for. found is false if it is none of the candidates.
func OrderColumnIn(hashes map[string]string, candidates []string) (name string, found bool) {
	hash, isSet := hashes["outbox.order_column"]
	for _, candidate := range candidates {
		if shortHash(fmt.Appendln(nil, candidate)) == hash {
			return candidate, true
		}
	}
	return "", !isSet
}

func hashKeys(c Config) map[string]string {
	db := c.Databases[0]
	db.Outbox = slices.Concat(db.Outbox, db.Patterns)
	db.Messages = slices.DeleteFunc(slices.Clone(db.Messages), func(m Messages) bool { return m.Prefix == "" })
	c.Databases = nil

	values := keyValues{}
	values.add("", reflect.ValueOf(db))
	values.add("", reflect.ValueOf(c))
	hashes := map[string]string{}
	for key, value := range values {
		hashes[strings.TrimPrefix(key, ".")] = shortHash(value)
	}
	return hashes
}

// keyValues has the printed values of each key. The keys begin with a dot.
type keyValues map[string][]byte

func (values keyValues) add(key string, v reflect.Value) {
	switch value := v.Interface().(type) {
	case Secret, []Secret, Secrets, *Secrets:
		return
	case Columns:
		for role, column := range value {
			values.add(key+"."+decode.Roles[role].Name, reflect.ValueOf(column))
		}
		return
	}
	switch {
	case v.IsZero(), v.Kind() == reflect.Map && v.Len() == 0:
	case v.Kind() == reflect.Pointer:
		values.add(key, v.Elem())
	case v.Kind() == reflect.Slice:
		for i := range v.Len() {
			values.add(key, v.Index(i))
		}
	case v.Kind() == reflect.Struct:
		for f, field := range v.Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("yaml"), ",")
			if name != "" && !localKey.MatchString(name) {
				values.add(key+"."+name, field)
			} else if name == "" && f.Anonymous {
				values.add(key, field)
			}
		}
	default:
		values[key] = fmt.Appendln(values[key], v.Interface())
	}
}
