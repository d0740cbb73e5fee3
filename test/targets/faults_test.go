package targets

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestCIRunsEveryGroupOfFaults(t *testing.T) {
	table := read(t, "test/integration/faults/matrix_table_test.go")
	groups := regexp.MustCompile(`\{name: "([^"]+)", rows: `).FindAllStringSubmatch(table, -1)
	if len(groups) == 0 || len(groups) != strings.Count(table, "[]matrixRow{") {
		t.Fatalf("found %d groups in the table of faults, want one for each list of rows", len(groups))
	}
	var want []string
	for _, group := range groups {
		for _, delivery := range []string{"at_least_once", "exactly_once"} {
			want = append(want, fmt.Sprintf("faults GROUP=%s DELIVERY=%s", group[1], delivery))
		}
	}
	got := ciCommands(t)
	for _, command := range want {
		if !slices.Contains(got, command) {
			t.Errorf("scheduled.yml has no job `make %s`", command)
		}
	}
	for _, command := range got {
		if strings.HasPrefix(command, "faults GROUP=") && !slices.Contains(want, command) {
			t.Errorf("CI runs `make %s`, but there is no such group or delivery", command)
		}
	}
}
