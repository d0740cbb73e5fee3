package targets

import (
	"go/build/constraint"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/walferry/walferry"

func root(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs("../..")
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root(t), path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// source is a Go file of any module.
type source struct {
	path       string          // from the root of the repository
	dir        string          // absolute
	constraint constraint.Expr // nil: none
	tests      []string        // its tests, fuzz targets and benchmarks
}

var (
	buildLine    = regexp.MustCompile(`(?m)^//go:build .*`)
	testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Benchmark)\w*)\(\w+ \*testing\.[TFB]\)`)
)

func sources(t *testing.T) (all []source) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(root(t)), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if name := entry.Name(); entry.IsDir() && path != "." && (name[0] == '.' || name == "testdata") {
			return fs.SkipDir
		}
		if !strings.HasSuffix(path, ".go") {
			return nil
		}
		text, s := read(t, path), source{path: path, dir: filepath.Join(root(t), filepath.Dir(path))}
		head, _, _ := strings.Cut("\n"+text, "\npackage ")
		if line := buildLine.FindString(head); line != "" {
			s.constraint, err = constraint.Parse(line)
		}
		if strings.HasSuffix(path, "_test.go") {
			for _, match := range testFunction.FindAllStringSubmatch(text, -1) {
				s.tests = append(s.tests, match[1])
			}
		}
		all = append(all, s)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// builds reports whether the file is compiled with these tags, on Linux or, if linux is false, elsewhere.
func (s source) builds(tags []string, linux bool) bool {
	return s.constraint == nil || s.constraint.Eval(func(tag string) bool { return tag == "linux" && linux || slices.Contains(tags, tag) })
}

// moduleOf returns the directory of the go.mod that dir belongs to.
func moduleOf(dir string) string {
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			break
		}
	}
	return dir
}

// reaches reports whether the call runs a test of the file.
func (c call) reaches(s source, test string) bool {
	named := slices.ContainsFunc(c.packages, func(pattern string) bool {
		path, all := strings.CutSuffix(pattern, "/...")
		dir := filepath.Join(c.dir, path)
		return dir == s.dir || all && strings.HasPrefix(s.dir, dir+"/") && moduleOf(s.dir) == moduleOf(dir)
	})
	if !named || !s.builds(c.tags, true) || c.skip != "" && regexp.MustCompile(c.skip).MatchString(test) {
		return false
	}
	if strings.HasPrefix(test, "Benchmark") {
		return c.bench != "" && regexp.MustCompile(c.bench).MatchString(test)
	}
	return regexp.MustCompile(c.run).MatchString(test)
}
