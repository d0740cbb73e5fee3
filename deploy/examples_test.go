package deploy_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"

	"github.com/walferry/walferry/internal/commands/confignew"
)

// keysIn returns the path of each value in a YAML text, such as .databases.outbox.table.
func keysIn(t *testing.T, text string) (keys []string) {
	t.Helper()
	var root any
	if err := yaml.Unmarshal([]byte(text), &root); err != nil {
		t.Fatal(err)
	}
	var walk func(path string, node any)
	walk = func(path string, node any) {
		switch node := node.(type) {
		case map[string]any:
			for key, value := range node {
				walk(path+"."+key, value)
			}
		case []any:
			walk(path, node[0])
		default:
			keys = append(keys, strings.TrimSuffix(strings.TrimPrefix(path, ".config"), "_file"))
		}
	}
	walk("", root)
	return keys
}

// newFile returns what `walferry config new` writes for an empty database.
func newFile(dsn string) string {
	f := confignew.New(dsn, "", "", "")
	f.NewTable = true
	return f.YAML()
}

func TestExamplesHaveTheKeysOfANewFile(t *testing.T) {
	for name, example := range map[string]string{
		"Compose":    read(t, "compose/walferry.yaml"),
		"Kubernetes": manifests(t)["ConfigMap"].Data["walferry.yaml"],
		"Helm":       read(t, "helm/example.yaml") + "admin: {listen: set by the chart}",
	} {
		has := keysIn(t, example)
		for _, key := range keysIn(t, newFile("")) {
			hasSafeDefault := key == ".kafka.compression" || key == ".databases.outbox.order_column"
			if !slices.Contains(has, key) && !hasSafeDefault {
				t.Errorf("the example for %s lacks %s", name, key)
			}
		}
	}
}
