package config

import (
	"strings"
	"testing"
)

func TestFingerprint(t *testing.T) {
	const file = `
databases: [{name: shop, dsn: 'postgres://u:SECRET@HOST/d', slot: s, publication: p, outbox: [{table: outbox, headers: {a: x, b: HEADER, c: z}}]}]
kafka:
  brokers: ['HOST:9092']
  partitioner: crc32
  sasl: {mechanism: PLAIN, username: SECRET, password: SECRET}
  schema_registry: {url: 'https://HOST/SECRET', headers: {X-Key: SECRET}}
admin: {listen: 'HOST:9400'}`
	of := func(text string) string {
		cfg, err := Parse("f", []byte(text), func(string) (string, bool) { return "", false })
		if err != nil {
			t.Fatal(err)
		}
		return Fingerprint(cfg, cfg.Databases[0])
	}
	for word, want := range map[string]bool{"SECRET": false, "HOST": false, "HEADER": true, "crc32": true} {
		if got := of(file) != of(strings.ReplaceAll(file, word, "murmur2")); got != want {
			t.Errorf("%s changes the fingerprint: got %t, want %t", word, got, want)
		}
	}
}
