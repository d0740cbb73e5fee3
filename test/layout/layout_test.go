// Package layout checks the imports of all packages, the folders of internal against the file map in DESIGN.md,
// and those of test against its index.
package layout

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../../"

// mappedFolders returns the folders of internal in the order of the file map.
func mappedFolders(t *testing.T) (folders []string) {
	t.Helper()
	design, err := os.ReadFile(root + "DESIGN.md")
	if err != nil {
		t.Fatal(err)
	}
	row := regexp.MustCompile("(?m)^\\| `internal/(\\w+)` \\|")
	for _, match := range row.FindAllStringSubmatch(string(design), -1) {
		folders = append(folders, match[1])
	}
	return folders
}

func TestTheFileMapHasOneRowForEachFolder(t *testing.T) {
	entries, err := os.ReadDir(root + "internal")
	if err != nil {
		t.Fatal(err)
	}
	var want []string
	for _, entry := range entries {
		if entry.IsDir() {
			want = append(want, entry.Name())
		}
	}
	got := slices.Sorted(slices.Values(mappedFolders(t)))
	if !slices.Equal(got, want) {
		t.Errorf("DESIGN.md has rows for %v, want %v", got, want)
	}
}

func TestTheIndexOfTestsHasEachFolder(t *testing.T) {
	index, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	entries, err := os.ReadDir("..")
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		if entry.IsDir() && !strings.Contains(string(index), "\n| `"+entry.Name()+"` |") {
			t.Errorf("test/README.md has no row for %s", entry.Name())
		}
	}
}
