//go:build helm && release

package helm_test

import (
	"debug/buildinfo"
	"encoding/json"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"

	"github.com/walferry/walferry/internal/testkit/repo"
)

// unpacked is where `make release-check` has unpacked the archive for this machine.
var unpacked = repo.Path("dist/unpacked/")

// pushedImage returns the version in dist, and the image that `make release` would push for it.
func pushedImage(t *testing.T) (version, image string) {
	t.Helper()
	var built struct{ Version string }
	if err := json.Unmarshal([]byte(read(t, repo.Path("dist/metadata.json"))), &built); err != nil {
		t.Fatal(err)
	}
	var config struct {
		Dockers []struct{ Images, Tags []string } `yaml:"dockers_v2"`
	}
	if err := yaml.Unmarshal([]byte(read(t, repo.Path(".goreleaser.yaml"))), &config); err != nil {
		t.Fatal(err)
	}
	pushed := config.Dockers[0]
	return built.Version, pushed.Images[0] + ":" + strings.ReplaceAll(pushed.Tags[0], "{{ .Version }}", built.Version)
}

func TestTheArchiveNamesItsImage(t *testing.T) {
	version, want := pushedImage(t)
	rendered, err := tool(t, "helm", "template", "shop", unpacked+"deploy/helm/walferry", "-f", unpacked+"deploy/helm/example.yaml",
		"--set", "prune.enabled=true,reconcile.enabled=true,prometheusRule.enabled=true").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, rendered)
	}
	for name, text := range map[string]string{"the chart": string(rendered), "the manifest": read(t, unpacked+"deploy/kubernetes/walferry.yaml")} {
		images := regexp.MustCompile(`(?m)^ +image: "?([^"\s]+)`).FindAllStringSubmatch(text, -1)
		if len(images) == 0 {
			t.Errorf("%s names no image", name)
		}
		for _, image := range images {
			if got := image[1]; got != want {
				t.Errorf("%s: got %s, want %s", name, got, want)
			}
		}
		t.Logf("%s names %s %d times", name, want, len(images))
	}
	said, err := exec.CommandContext(t.Context(), unpacked+"walferry", "version").CombinedOutput()
	if err != nil || !strings.Contains(string(said), "v"+version) {
		t.Errorf("walferry version: got %v and %s, want v%s", err, said, version)
	}
}

func TestTheArchiveHasTheLicencesOfItsBinary(t *testing.T) {
	info, err := buildinfo.ReadFile(unpacked + "walferry")
	if err != nil {
		t.Fatal(err)
	}
	patterns := []string{"go/LICENSE", "github.com/aws/aws-sdk-go-v2/NOTICE*", "github.com/klauspost/compress/s2/LICENSE"}
	for _, module := range info.Deps {
		patterns = append(patterns, module.Path+"/L[Ii][Cc]*")
	}
	for _, pattern := range patterns {
		if found, _ := filepath.Glob(unpacked + "licenses/" + pattern); len(found) == 0 {
			t.Errorf("the archive lacks licenses/%s", pattern)
		}
	}
}
