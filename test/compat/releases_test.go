package compat

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"golang.org/x/tools/go/packages"
)

var (
	first    = release("4f91ac5")
	second   = release("53e50a4")
	third    = release("9855163")
	fourth   = release("5ef01bc9")
	fifth    = release("360d06b3")
	sixth    = release("0af8acb7")
	seventh  = release("72e1db4f")
	eighth   = release("143742aa")
	ninth    = release("5a1ea29a")
	tenth    = release("da4b2144")
	eleventh = release("bcf1323e")
	releases = []*version{first, second, third, fourth, fifth, sixth, seventh, eighth, ninth, tenth, eleventh}
	latest   = releases[len(releases)-1]
	today    = newVersion("today", func() (string, error) { return filepath.Abs("../..") })
)

// allReleases is the value of the flag -releases.
var allReleases bool

func init() {
	flag.Func("releases", "whose programs are built and run: latest (the default) or all", func(value string) error {
		if value != "latest" && value != "all" {
			return errors.New("want latest or all")
		}
		allReleases = value == "all"
		return nil
	})
}

// version is a source tree of walferry, and what is built from it. Each is made when a test first needs it.
type version struct {
	name          string
	dir, binary   func() (string, error)
	programModule func() (string, error)
	programs      sync.Map   // name -> func() (string, error)
	usingModule   sync.Mutex // each go command may add to the go.mod of the programs
	packages      func() ([]*packages.Package, error)
}

func newVersion(name string, dir func() (string, error)) *version {
	v := &version{name: name, dir: sync.OnceValues(dir)}
	v.programModule = sync.OnceValues(v.writeProgramModule)
	v.packages = sync.OnceValues(v.loadPackages)
	v.binary = sync.OnceValues(func() (string, error) {
		dir, err := v.dir()
		if err != nil {
			return "", err
		}
		return build(dir, "walferry-"+name, "./cmd/walferry")
	})
	return v
}

func release(commit string) *version {
	return newVersion(commit, func() (string, error) { return checkOut(commit) })
}

// checkOut writes the files of a commit to a new directory.
func checkOut(commit string) (string, error) {
	dir, err := os.MkdirTemp(scratch, commit)
	if err != nil {
		return "", err
	}
	if _, err := output("../..", "git", "archive", "--output", dir+".tar", commit); err != nil {
		return "", fmt.Errorf("release %s needs a clone with its history (hint: git fetch --unshallow): %w", commit, err)
	}
	_, err = output(dir, "tar", "-xf", dir+".tar")
	return dir, err
}

// build builds a main package, and returns the path of its binary. It links faster without debug information.
func build(dir, name string, args ...string) (string, error) {
	path := filepath.Join(scratch, name)
	_, err := output(dir, "go", append([]string{"build", "-ldflags=-s -w", "-o", path}, args...)...)
	return path, err
}

// read returns a file of the source tree.
func (v *version) read(t *testing.T, path string) string {
	t.Helper()
	return string(must(os.ReadFile(filepath.Join(must(v.dir())(t), path)))(t))
}

// runs reports whether tests may build and run the programs of v.
func (v *version) runs() bool { return allReleases || v == latest || v == today }

// thatRun returns those of the versions whose programs may run.
func thatRun(versions ...*version) []*version {
	return slices.DeleteFunc(slices.Clone(versions), func(v *version) bool { return !v.runs() })
}

// since returns a release and all later ones.
func since(oldest *version) []*version { return releases[slices.Index(releases, oldest):] }

// isAtLeast reports whether v is a release or a later version.
func (v *version) isAtLeast(oldest *version) bool {
	return v == today || slices.Contains(since(oldest), v)
}

// eachOf runs a parallel subtest for each of the releases.
func eachOf(t *testing.T, olds []*version, test func(t *testing.T, old *version)) {
	t.Parallel()
	for _, old := range olds {
		t.Run(old.name, func(t *testing.T) {
			t.Parallel()
			test(t, old)
		})
	}
}

// eachRelease is eachOf for all releases whose programs may run.
func eachRelease(t *testing.T, test func(t *testing.T, old *version)) {
	eachReleaseFrom(t, first, test)
}

// eachReleaseFrom is eachRelease for a feature that came with the release oldest.
func eachReleaseFrom(t *testing.T, oldest *version, test func(t *testing.T, old *version)) {
	eachOf(t, thatRun(since(oldest)...), test)
}

// onlyRelease is eachRelease for what a single release does.
func onlyRelease(t *testing.T, old *version, test func(t *testing.T, old *version)) {
	eachOf(t, thatRun(old), test)
}
