package doctor

import (
	"testing"

	"github.com/walferry/walferry/internal/lib/hint"
)

func TestCuresCanBePasted(t *testing.T) {
	for cure, want := range map[string]string{
		"walferry dlq retry":              "walferry dlq retry --config w.yaml --database shop",
		"walferry resume --database shop": "walferry resume --config w.yaml --database shop",
		"start `walferry run`":            "start `walferry run --config w.yaml`",
		"DROP TABLE \"`walferry run`\";":  "DROP TABLE \"`walferry run`\";",
	} {
		checks := complete([]Check{{Cure: steps([]string{cure})}}, hint.Target{File: "w.yaml", Database: "shop"})
		if got := checks[0].Cure[0].Text; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
