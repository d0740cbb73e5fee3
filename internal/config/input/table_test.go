package input_test

import (
	"testing"

	"github.com/walferry/walferry/internal/config/input"
)

func TestTable(t *testing.T) {
	for text, want := range map[string]string{
		`outbox`: "public outbox", `App.DomainEvent`: "App DomainEvent", `"DomainEvent"`: "public DomainEvent", `"App"."DomainEvent"`: "App DomainEvent",
		`app."a ""b"""`: `app a "b"`, `a"b`: `public a"b`, `*."Outbox"`: "* Outbox",
		`a.b.c`: "refused", `"app.outbox"`: "refused", `app."a.b"`: "refused",
	} {
		got := "refused"
		if schema, name, ok := input.Table(text); ok {
			got = schema + " " + name
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
