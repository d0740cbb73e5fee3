package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestConfigFromDebezium(t *testing.T) {
	const presets = "../../test/integration/testdata/debezium/"
	dir := t.TempDir()
	path, changed := filepath.Join(dir, "walferry.yaml"), filepath.Join(dir, "application.properties")
	walferry(t, "config", "from-debezium", presets+"cloudevents.properties", "--config", path).exits(exitConfig, "has no equivalent")
	walferry(t, "config", "from-debezium", presets+"route.properties", "--config", path).exits(0, "not used: debezium.source.offset.flush.interval.ms")
	walferry(t, "config", "from-debezium", presets+"route.properties", "--config", path).exits(exitUsage, "exists already")
	walferry(t, "config", "validate", "--config", path).exits(0)
	walferry(t, "shadow", "--config", path, "--events", "0").exits(exitUsage, "must be positive")

	text, err := os.ReadFile(presets + "route.properties")
	if err == nil {
		err = os.WriteFile(changed, append(text, "debezium.transforms=outbox,mask"...), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	walferry(t, "config", "from-debezium", changed, "--config", path+"2").exits(exitConfig, "wrote ", "transforms.mask")
}
