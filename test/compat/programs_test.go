package compat

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
)

// modules returns the directories of the modules of v that other programs import, except for redisModule.
func (v *version) modules() ([]string, error) {
	root, err := v.dir()
	if err != nil {
		return nil, err
	}
	dirs := []string{"."}
	for _, pattern := range []string{"*/go.mod", "*/*/go.mod"} {
		files, _ := fs.Glob(os.DirFS(root), pattern) // the patterns are valid
		for _, file := range files {
			if !notImportable.MatchString(file) && filepath.Dir(file) != redisModule {
				dirs = append(dirs, filepath.Dir(file))
			}
		}
	}
	return dirs, nil
}

// redisModule stays apart, because it would raise the version of golang.org/x/sys, and most packages would be
// compiled again.
const redisModule = "inbox/redisinbox"

var notImportable = regexp.MustCompile(`^(\.|(bench|examples|test)/)`)

// writeProgramModule copies the programs in testdata to a module of their own, which requires the importable
// modules of v.
// Its other requirements are those of the binary, so that no dependency is compiled in a second version.
func (v *version) writeProgramModule() (string, error) {
	root, err := v.dir()
	if err != nil {
		return "", err
	}
	modules, err := v.modules()
	if err != nil {
		return "", err
	}
	requirements, err := os.ReadFile(filepath.Join(root, "go.mod"))
	if err != nil {
		return "", err
	}
	var sums []byte
	edits := []string{"mod", "edit", "-module", "example.com/programs"}
	for _, dir := range modules {
		more, err := os.ReadFile(filepath.Join(root, dir, "go.sum"))
		if err != nil {
			return "", err
		}
		sums = append(sums, more...)
		name := path.Join(module, dir)
		edits = append(edits, "-require", name+"@v0.0.0", "-replace", name+"="+filepath.Join(root, dir))
	}
	outside := filepath.Join(scratch, "programs-"+v.name)
	err = errors.Join(
		os.CopyFS(outside, os.DirFS("testdata")),
		os.WriteFile(filepath.Join(outside, "go.mod"), requirements, 0o600),
		os.WriteFile(filepath.Join(outside, "go.sum"), sums, 0o600),
	)
	if err != nil {
		return "", err
	}
	_, err = output(outside, "go", edits...)
	return outside, err
}

// program builds testdata/NAME with the packages of v, once, and returns the path of its binary.
func (v *version) program(name string) (string, error) {
	once, _ := v.programs.LoadOrStore(name, sync.OnceValues(func() (string, error) {
		dir, err := v.programModule()
		if err != nil {
			return "", err
		}
		v.usingModule.Lock()
		defer v.usingModule.Unlock()
		return build(dir, name+"-"+v.name, "-mod=mod", "./"+name)
	}))
	return once.(func() (string, error))()
}

// runProgram returns the standard output of a program, or the error of its build or its run.
func (v *version) runProgram(t *testing.T, name string, args ...string) (string, error) {
	t.Helper()
	binary, err := v.program(name)
	if err != nil {
		return "", err
	}
	return output(t.TempDir(), binary, args...)
}

// startService starts a command of testdata/service, built with the packages of v.
func (w *world) startService(v *version, args ...string) *process {
	w.Helper()
	return launch(w.T, must(v.program("service"))(w.T), w.dir, args...)
}

// serviceIsReady is what the service says when it has subscribed, or listens.
const serviceIsReady = "the service is ready"
