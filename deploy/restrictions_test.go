package deploy_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"
)

// TestAContainerNeedsOnlyItsTemporaryDirectory, in test/integration/resend/recovery, shows that this is enough for a recovery.
func TestAReadOnlyRootHasATemporaryDirectory(t *testing.T) {
	for _, name := range []string{"init", "walferry"} {
		if s := compose(t)[name]; !s.ReadOnly || !slices.Contains(s.Tmpfs, "/tmp:mode=1777") {
			t.Errorf("service %s: got read_only %t and tmpfs %q, want a /tmp for every user", name, s.ReadOnly, s.Tmpfs)
		}
	}
	var deployment struct {
		Spec struct {
			Template struct {
				Spec struct {
					Containers []struct {
						Mounts []map[string]any `yaml:"volumeMounts"`
					}
					Volumes []map[string]any
				}
			}
		}
	}
	_, text, _ := strings.Cut(read(t, "kubernetes/walferry.yaml"), "\n---\n")
	if err := yaml.Unmarshal([]byte(text), &deployment); err != nil {
		t.Fatal(err)
	}
	pod := deployment.Spec.Template.Spec
	for _, mount := range pod.Containers[0].Mounts {
		isEmptyDir := func(volume map[string]any) bool { return volume["name"] == mount["name"] && volume["emptyDir"] != nil }
		if mount["mountPath"] == "/tmp" && mount["readOnly"] == nil && slices.ContainsFunc(pod.Volumes, isEmptyDir) {
			return
		}
	}
	t.Errorf("the pod has no emptyDir at /tmp: %+v", pod)
}

// Compose builds services in parallel, and fails if a tag exists already.
func TestComposeBuildsEachTagOnce(t *testing.T) {
	builders := map[string]string{}
	for name, service := range compose(t) {
		if other, twice := builders[service.Image]; twice && service.Build != nil && service.Image != "" {
			t.Errorf("%s and %s both build %s", name, other, service.Image)
		}
		builders[service.Image] = name
	}
}
