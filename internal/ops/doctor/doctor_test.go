package doctor

import (
	"testing"

	"github.com/walferry/walferry/internal/config"
)

// A command that works on one database names it, if the configuration has several.
func TestCuresCanBePasted(t *testing.T) {
	databases := []config.Database{{Name: "shop"}, {Name: "billing"}}
	for _, c := range []struct {
		databases  int
		cure, want string
	}{
		{1, "walferry dlq retry", "walferry dlq retry --config w.yaml"},
		{2, "walferry dlq retry", "walferry dlq retry --config w.yaml --database shop"},
		{2, "walferry recover", "walferry recover --config w.yaml --database shop"},
		{2, "walferry status", "walferry status --config w.yaml"},
		{2, "SELECT 1", "SELECT 1"},
	} {
		o := &Options{File: "w.yaml", Config: &config.Config{Databases: databases[:c.databases]}}
		if got := o.complete(c.cure, databases[0]); got != c.want {
			t.Errorf("with %d databases: %s, want %s", c.databases, got, c.want)
		}
	}
}
