package compat

import (
	"os"
	"os/exec"
	"path"
	"path/filepath"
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
	for _, dir := range []string{"consume", "consume/natsjs", "consume/telemetry", "inbox", "inbox/redisinbox", "outbox"} {
		outside, name := t.TempDir(), path.Join(module, dir)
		use := "list"                   // resolves all imports, and takes less time
		if dir == "consume/telemetry" { // it must also compile with the version of consume that it requires
			use = "build"
		}
		get := []string{"get", name + "@" + commit}
		if dir == "consume/natsjs" { // it uses internal packages of consume, so users get both together
			get = append(get, module+"/consume@"+commit)
		}
		for _, args := range [][]string{{"mod", "init", "example.com/service"}, get, {use, name + "/..."}} {
			cmd := exec.CommandContext(t.Context(), "go", args...)
			cmd.Dir, cmd.Env = outside, env
			if out, err := cmd.CombinedOutput(); err != nil || strings.Contains(string(out), "matched no packages") {
				t.Errorf("go %s: %v\n%s", strings.Join(args, " "), err, out)
				break
			}
		}
	}
}
