// Package layout checks the imports of all packages, the headers of their if statements, the folders
// of internal against the map in DESIGN.md, and those of test against its index.
package layout

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../../"

// mappedFolders returns the folders of internal in the order of the map.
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
	want := subfolders(t, "internal")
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
	var want []string
	for _, folder := range subfolders(t, "test") {
		if folder != "integration" {
			want = append(want, folder)
		}
	}
	for _, group := range subfolders(t, "test/integration") {
		for _, folder := range subfolders(t, "test/integration/"+group) {
			want = append(want, group+"/"+folder)
		}
	}
	for _, folder := range want {
		if !strings.Contains(string(index), "\n| `"+folder+"` |") {
			t.Errorf("test/README.md has no row for %s", folder)
		}
	}
}

// subfolders returns the names of the folders in one of the repository.
func subfolders(t *testing.T, dir string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(root + dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		if entry.IsDir() {
			names = append(names, entry.Name())
		}
	}
	return names
}
