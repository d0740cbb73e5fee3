package compat

import (
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A replace directive does not apply to users, so each module must require versions that exist. The test gets the last commit of this
// repository as a user would, through Git, with its address pointing here.
func TestGoGet(t *testing.T) {
	t.Parallel()
	ask := func(program string, args ...string) string {
		return strings.TrimSpace(string(must(exec.CommandContext(t.Context(), program, args...).Output())(t)))
	}
	commit := ask("git", "rev-parse", "HEAD")
	env := append(os.Environ(),
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://"+ask("git", "rev-parse", "--show-toplevel")+".insteadOf", "GIT_CONFIG_VALUE_0=https://"+module,
		"GIT_ALLOW_PROTOCOL=file", "GONOPROXY="+module, "GOSUMDB=off", "GOWORK=off", "GOFLAGS=-modcacherw -mod=mod -trimpath -buildvcs=false",
		// The usual cache must not keep versions that were never published, but it saves the downloads.
		"GOMODCACHE="+t.TempDir(), "GOPROXY=file://"+filepath.Join(ask("go", "env", "GOMODCACHE"), "cache", "download")+","+ask("go", "env", "GOPROXY"))
	for _, file := range strings.Fields(ask("git", "-C", "../..", "ls-files", "consume/*go.mod", "inbox/*go.mod", "outbox/*go.mod", "saga/*go.mod")) {
		outside, name := t.TempDir(), path.Join(module, path.Dir(file))
		use := func(args ...string) string {
			cmd := exec.CommandContext(t.Context(), "go", args...)
			cmd.Dir, cmd.Env = outside, env
			out, err := cmd.CombinedOutput()
			if err != nil || strings.Contains(string(out), "matched no packages") {
				t.Fatalf("go %s: %v\n%s", strings.Join(args, " "), err, out)
			}
			return strings.TrimSpace(string(out))
		}
		use("mod", "init", "example.com/service")
		use("get", name+"@"+commit)
		required := regexp.MustCompile(module + `/consume v\S+`).FindString(ask("git", "show", commit+":"+file))
		if required == "" {
			use("list", name+"/...") // resolves all imports, and takes less time
			continue
		}
		// It must compile with the version of consume that it requires. Go would hide a missing package by taking the latest one.
		use("build", name+"/...")
		if got := use("list", "-m", module+"/consume"); got != required {
			t.Errorf("%s requires %s, but needs %s", file, required, got)
		}
	}
}
