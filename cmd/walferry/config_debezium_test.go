package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestConfigFromDebezium(t *testing.T) {
	const presets = "../../test/integration/destinations/formats/testdata/debezium/"
	dir := t.TempDir()
	path, changed := filepath.Join(dir, "walferry.yaml"), filepath.Join(dir, "application.properties")
	walferry(t, "config", "from-debezium", presets+"cloudevents.properties", "--config", path).exits(exitConfig, "has no equivalent")
	walferry(t, "config", "from-debezium", presets+"route.properties", "--config", path).exits(0, "not used: debezium.source.offset.flush.interval.ms")
	walferry(t, "config", "from-debezium", presets+"route.properties", "--config", path).exits(exitUsage, "exists already")
	walferry(t, "config", "from-debezium", presets+"route.properties", "--name", "My Shop").exits(exitUsage, "--name must be")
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

func TestConfigFromDebeziumOnStandardInput(t *testing.T) {
	const samples = "../../internal/commands/fromdebezium/testdata/"
	piped := func(path string, args ...string) said {
		t.Helper()
		file, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		before := os.Stdin
		defer func() { os.Stdin, _ = before, file.Close() }()
		os.Stdin = file
		return walferry(t, append([]string{"config", "from-debezium", "--config", filepath.Join(t.TempDir(), "walferry.yaml")}, args...)...)
	}
	piped(samples+"strimzi.yaml", "-", "--connector", "orders").exits(0, "wrote ")
	piped(samples+"worker.env", samples+"connectors.json", "--worker", "-").exits(0, "wrote ")
	piped(write(t, ""), "-").exits(exitConfig, "standard input: the file is empty")
	piped(write(t, ""), samples+"connectors.json", "--worker", "-").exits(exitConfig, "standard input: the worker's configuration: the file is empty")
	piped(write(t, strings.Repeat("#", 1<<20+1)), "-").exits(exitConfig, "standard input: too large: the limit is 1MiB")
	piped(write(t, ""), "-", "--worker", "-").exits(exitUsage, "must not both be")
}
