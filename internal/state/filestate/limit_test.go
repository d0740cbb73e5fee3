package filestate

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAHugeCheckpointIsRefused(t *testing.T) {
	f := Of(filepath.Join(t.TempDir(), "events"))
	if err := f.Write([]byte("{}")); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(string(f), 1<<30); err != nil {
		t.Fatal(err)
	}

	if _, err := f.Read(); err == nil || !strings.Contains(err.Error(), "the limit is 16MiB") {
		t.Errorf("got %v, want the limit", err)
	}
}
