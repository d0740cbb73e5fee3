package redisinbox

import (
	"os/exec"
	"strings"
	"testing"
)

// The consumer "a:b" with the ID "c" would share its key with the consumer "a" and the ID "b:c".
func TestAmbiguousNamesAreRejected(t *testing.T) {
	for _, names := range [][2]string{{"a:b", "c"}, {"", "c"}, {"a", ""}} {
		if _, err := (Inbox{}).Claim(t.Context(), names[0], names[1]); err == nil {
			t.Errorf("%q is accepted", names)
		}
	}
}

func TestModuleGraph(t *testing.T) {
	output, err := exec.CommandContext(t.Context(), "go", "list", "-f", `{{join .Imports "\n"}}`, ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	for path := range strings.FieldsSeq(string(output)) {
		if strings.Contains(path, ".") && path != "github.com/redis/go-redis/v9" {
			t.Errorf("the package imports %s, want only the Redis client", path)
		}
	}
}
