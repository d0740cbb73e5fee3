// Package layout checks the folders of internal against the file map in DESIGN.md, and those of test against its index.
package layout

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	root     = "../../"
	internal = "github.com/walferry/walferry/internal/"
)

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

func TestImportsPointOneWay(t *testing.T) {
	folders := mappedFolders(t)
	rowOf := func(path string) int {
		folder, _, _ := strings.Cut(path, "/")
		return slices.Index(folders, folder)
	}
	checked := 0
	for importer, imports := range internalImports(t) {
		for _, imported := range imports {
			checked++
			if rowOf(imported) > rowOf(importer) {
				t.Errorf("internal/%s imports internal/%s, which is below it in the file map", importer, imported)
			}
		}
	}
	if checked < 100 {
		t.Errorf("found %d imports: does this test still look in the right places?", checked)
	}
}

// internalImports returns for each file in internal, except tests, the packages in internal that it imports.
// All paths are relative to that folder.
func internalImports(t *testing.T) map[string][]string {
	t.Helper()
	const dir = root + "internal/"
	imports := map[string][]string{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), dir+path, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		for _, spec := range file.Imports {
			if imported, ok := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), internal); ok {
				imports[path] = append(imports[path], imported)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return imports
}
