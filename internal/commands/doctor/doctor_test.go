package doctor

import (
	"errors"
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

func TestOnlyACommandIsPrintedAsOne(t *testing.T) {
	for line, want := range map[string]Place{
		cureOf(errors.New("new to us"), nil)[0]:      Nowhere,
		"walferry then continues by itself":          Nowhere,
		"walferry runs no query":                     Nowhere,
		"walferry init, and then start it":           Nowhere,
		"kafka-topics.sh shows them":                 Nowhere,
		"kafka-topics.sh --list; then ask":           Nowhere,
		"kafka-topics.sh --topic a.b --config x=1,2": Shell,
		"walferry resume --database 'a; b'":          Shell,
		"walferry init":                              Shell,
	} {
		if got := steps([]string{line})[0].In; got != want {
			t.Errorf("%s: got %s, want %s", line, got, want)
		}
	}
}
