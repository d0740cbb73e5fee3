package compat

import (
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

// A replace directive does not apply to users, so it hides which versions they get. The test tags the last commit as a release, in a clone.
// It then gets each module as a user would, through Git, with the repository's address pointing to that clone.
func TestGoGet(t *testing.T) {
	t.Parallel()
	ask := func(dir, program string, args ...string) string {
		return strings.TrimSpace(must(output(dir, program, args...))(t))
	}
	clone := t.TempDir()
	ask("../..", "git", "clone", "--no-tags", ".", clone)
	inClone := "GIT_DIR=" + filepath.Join(clone, ".git") // in a hook, that variable names the real repository
	if _, err := output(clone, "make", inClone, "check-tags"); err == nil {
		t.Error("a commit without tags can be released")
	}
	ask(clone, "make", inClone, "tags", "check-tags")
	want := ask(clone, "git", "tag", "--list", "v*")

	downloads := filepath.Join(ask(".", "go", "env", "GOMODCACHE"), "cache", "download")
	env := append(os.Environ(),
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://"+clone+".insteadOf", "GIT_CONFIG_VALUE_0=https://"+module,
		"GIT_ALLOW_PROTOCOL=file", "GONOPROXY="+module, "GOSUMDB=off", "GOWORK=off", "GOFLAGS=-modcacherw -mod=mod -trimpath -buildvcs=false",
		// The usual cache must not keep versions that were never published, but it saves the downloads.
		"GOMODCACHE="+t.TempDir(), "GOPROXY=file://"+downloads+","+ask(".", "go", "env", "GOPROXY"))
	for file := range strings.FieldsSeq(ask(clone, "git", "ls-files", "*/go.mod")) {
		if notImportable.MatchString(file) {
			continue
		}
		outside := t.TempDir()
		name := path.Join(module, path.Dir(file))
		use := func(args ...string) string {
			cmd := exec.CommandContext(t.Context(), "go", args...)
			cmd.Dir = outside
			cmd.Env = env
			out, err := cmd.CombinedOutput()
			if err != nil || strings.Contains(string(out), "matched no packages") {
				t.Fatalf("go %s: %v\n%s", strings.Join(args, " "), err, out)
			}
			return strings.TrimSpace(string(out))
		}
		use("mod", "init", "example.com/service")
		use("get", name+"@latest")
		use("build", name+"/...")
		brought := strings.Split(use("list", "-m", module+"/..."), "\n")
		t.Logf("%s brings %q", name, brought)
		for _, got := range brought {
			if !strings.HasSuffix(got, " "+want) {
				t.Errorf("go get %s: got %s, want %s", name, got, want)
			}
		}
	}
}
