package daemon

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
)

const entry = "  - {name: %s, dsn: 'host=localhost password=a', slot: %[1]s, publication: p, outbox: [{table: t, debezium: {topic.prefix: x, route.by.field: kind}}, {table: 'x*.t'}]}\n"

// parsed returns a configuration with these databases, in which one text is replaced by another.
func parsed(t *testing.T, names, from, to string) *config.Config {
	t.Helper()
	text := "kafka: {brokers: 'localhost:9092'}\nlog: {level: info}\ndatabases:\n"
	for name := range strings.FieldsSeq(names) {
		text += fmt.Sprintf(entry, name)
	}
	cfg, err := config.Parse("w.yaml", []byte(strings.Replace(text, from, to, 1)), func(string) (string, bool) { return "", false })
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

func TestAReloadStartsOnlyWhatHasChanged(t *testing.T) {
	old := parsed(t, "a b", "", "")
	members := []*member{{cfg: old, db: old.Databases[0]}, {cfg: old, db: old.Databases[1]}}
	for _, c := range []struct{ from, to, want string }{
		{"", "", "[] []"},
		{"level: info", "level: debug", "[] []"},
		{"password=a", "password=b", "[dsn] []"},
		{"field: kind", "field: sort", "[outbox] []"},
		{"x*.t", "y*.t", "[outbox] []"},
		{"slot: b", "slot: b, retain: {max_age: 1h}", "[] [retain.max_age]"},
		{"9092", "9093", "[kafka.brokers] [kafka.brokers]"},
	} {
		steps := plan(members, parsed(t, "a b", c.from, c.to))
		if got := fmt.Sprint(steps[0].changes, steps[1].changes); got != c.want {
			t.Errorf("%s: got the changes %s, want %s", c.to, got, c.want)
		}
	}
}

func TestAddedDatabasesAtMostDoubleTheMemory(t *testing.T) {
	var members []*member
	var restarts []int
	for n, names := 1, ""; n <= 40; n++ {
		names += fmt.Sprint(" d", n)
		cfg, shares := parsed(t, names, "", ""), 0.0
		steps := plan(members, cfg)
		members = nil
		for _, s := range steps {
			m := s.old
			if s.restart != "" {
				restarts = append(restarts, n)
			}
			if !s.keeps() {
				m = &member{cfg: cfg, db: s.db}
			}
			members, shares = append(members, m), shares+1/float64(len(m.cfg.Databases))
		}
		if shares > 2 {
			t.Fatalf("%d databases have %.2f times the memory of the process", n, shares)
		}
	}
	if len(restarts) == 0 || slices.Min(restarts) != 4 {
		t.Errorf("got restarts at %v databases, want the first at 4", restarts)
	}
}
