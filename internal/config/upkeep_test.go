package config_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
)

func TestAuditAndKeep(t *testing.T) {
	const file = "kafka: {brokers: 'k:1'}\ndatabases:\n- name: shop\n  dsn: postgres://u@h/d\n  source: poll\n  outbox: [{table: outbox}]\n  "
	for keys, want := range map[string]string{
		"":                                     "false 0s",
		"audit: true\n  keep: 7d":              "true 168h0m0s",
		"keep: 7s":                             "keep must be at least 1m",
		"keep: -7d":                            "keep",
		"keep: 7":                              "keep",
		"keep: 7d\ncheckpoint: {topic: ''}":    "keep needs checkpoint.topic",
		"audit: true\ncheckpoint: {topic: ''}": "audit needs checkpoint.topic",
	} {
		cfg, err := config.Parse("w.yaml", []byte(file+keys), os.LookupEnv)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(cfg.Databases[0].Audit, cfg.Databases[0].Keep)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %q", keys, got, want)
		}
	}
}
