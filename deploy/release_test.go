package deploy_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"
)

type step struct{ Run string }

type workflow struct {
	On   map[string]any
	Jobs map[string]struct {
		Uses, Needs string
		Env         map[string]string
		Steps       []step
	}
}

func readWorkflow(t *testing.T, path string) (w workflow) {
	t.Helper()
	if err := yaml.Unmarshal([]byte(read(t, filepath.Join(root, path))), &w); err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	return w
}

// An image that is pushed cannot be taken back.
func TestAReleaseIsTestedBeforeItIsPushed(t *testing.T) {
	const ci = "./.github/workflows/ci.yml"
	if _, callable := readWorkflow(t, ci).On["workflow_call"]; !callable {
		t.Errorf("%s has no trigger workflow_call", ci)
	}
	jobs := readWorkflow(t, ".github/workflows/release.yml").Jobs
	release := jobs["release"]
	if got := jobs[release.Needs].Uses; got != ci {
		t.Errorf("the release waits for %q, want %s", got, ci)
	}
	check := slices.Index(release.Steps, step{"make release-check"})
	login := slices.IndexFunc(release.Steps, func(s step) bool { return strings.Contains(s.Run, "docker login") })
	if check < 0 || login < check {
		t.Errorf("got the steps %q, want make release-check before the login", release.Steps)
	}
}

// A commit has two tags if its release candidate has become the release.
func TestAReleaseNamesItsTag(t *testing.T) {
	const want = "${{ github.ref_name }}"
	release := readWorkflow(t, ".github/workflows/release.yml").Jobs["release"]
	if got := release.Env["GORELEASER_CURRENT_TAG"]; got != want {
		t.Errorf("GORELEASER_CURRENT_TAG: got %q, want %s", got, want)
	}
}
