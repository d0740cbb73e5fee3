package cluster

import (
	"regexp"
	"slices"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
)

const cardPattern = `<section id="(\w+)"`

// expectOrder compares the names that a pattern captures with the databases at these indexes.
func (d deployment) expectOrder(text, pattern string, want ...int) {
	d.T.Helper()
	indexes := map[string]int{}
	for i, s := range d.databases {
		indexes[s.Name] = i
	}
	var got []int
	for _, found := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		got = append(got, indexes[found[1]])
	}
	if !slices.Equal(got, want) {
		d.T.Errorf("%s: got the order %v, want %v", pattern, got, want)
	}
}

func TestDatabasesThatNeedAttentionComeFirst(t *testing.T) {
	d := deploy(t, largePostgres(t), 5, brokers.JetStream)
	d.configure("postgres", fromWAL)
	d.Do(0, "init")
	leader := d.lead()
	halt(d.databases[3], leader)
	d.Do(0, "pause --database "+d.databases[1].Name)

	d.expectOrder(d.AwaitDo(1, "status", "1 halted", "1 paused", "3 flowing"), `(?m)^(\w+): `, 3, 1, 0, 2, 4)
	_, page := leader.Get("/")
	d.expectOrder(page, cardPattern, 3, 1, 0, 2, 4)

	d.expectOrder(d.Do(1, "status --json"), `(?m)^    "database": "(\w+)"`, 0, 1, 2, 3, 4)
	_, page = leader.Get("/status")
	d.expectOrder(page, `"database":"(\w+)"`, 0, 1, 2, 3, 4)
}
