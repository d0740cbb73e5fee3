package config

import (
	"strings"
	"testing"
)

func TestEntryWithItsOwnSinkIsRefused(t *testing.T) {
	const file = `
databases: [{name: shop, dsn: 'postgres://u@localhost/shop', slot: s, publication: p, outbox: [{table: outbox}], sink: {file: '-'}}]
kafka: {brokers: 'localhost:9092'}`
	const want = "only the command walferry supports"
	if _, err := Parse("w.yaml", []byte(file), nil); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
