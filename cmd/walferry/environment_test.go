package main

import (
	"os"
	"strings"
	"testing"
)

func TestTheEnvironmentIsUsedOnlyWithoutAFile(t *testing.T) {
	file := configFile(t, "", "a@127.0.0.1:1", "b@127.0.0.1:2")
	t.Chdir(t.TempDir())
	t.Setenv("WALFERRY_DSN", "postgres://walferry:"+secret+"@127.0.0.1:1/shop")
	walferry(t, "config", "validate").exits(exitConfig, "without WALFERRY_BROKERS")
	t.Setenv("WALFERRY_BROKERS", "nonsense")
	walferry(t, "config", "validate").exits(exitConfig, "WALFERRY_BROKERS must be host:port")
	t.Setenv("WALFERRY_BROKERS", "127.0.0.1:1")
	walferry(t, "config", "validate").exits(0).says("the environment is valid: 1 database")
	walferry(t, "config", "validate", "-c", "walferry.yaml").exits(exitConfig, "no such file")

	t.Setenv("WALFERRY_CONFIG", file)
	walferry(t, "config", "validate").exits(0).says("2 databases")
	t.Setenv("WALFERRY_CONFIG", "missing.yaml")
	walferry(t, "config", "validate").exits(exitConfig, "missing.yaml")
	walferry(t, "config", "validate", "-c", file).exits(0)
	t.Setenv("WALFERRY_CONFIG", os.Getenv("WALFERRY_DSN"))
	walferry(t, "config", "validate").exits(exitConfig, "not a connection string")
	walferry(t, "run", "--help").exits(0)

	t.Setenv("WALFERRY_CONFIG", "")
	walferry(t, "config", "new").exits(0, "wrote walferry.yaml")
	walferry(t, "config", "validate").exits(0).says("walferry.yaml is valid")
	t.Setenv(adminListenVariable, "9400")
	walferry(t, "config", "validate").exits(exitConfig, "must be host:port")
}

// The container image sets the variable, whether or not a file is mounted.
func TestTheDefaultFileIsUsedIfItExists(t *testing.T) {
	file := configFile(t, "", "a@127.0.0.1:1", "b@127.0.0.1:2")
	t.Chdir(t.TempDir())
	t.Setenv("WALFERRY_DSN", "postgres://walferry@127.0.0.1:1/shop")
	t.Setenv("WALFERRY_BROKERS", "127.0.0.1:1")
	t.Setenv(defaultFileVariable, "missing.yaml")
	walferry(t, "config", "validate").exits(0).says("the environment is valid")
	t.Setenv(defaultFileVariable, file)
	walferry(t, "config", "validate").exits(0).says(file + " is valid")
	t.Setenv("WALFERRY_CONFIG", "missing.yaml")
	walferry(t, "config", "validate").exits(exitConfig, "missing.yaml")
	t.Setenv("WALFERRY_CONFIG", "")
	walferry(t, "config", "new").exits(0, "wrote walferry.yaml")
	walferry(t, "config", "validate").exits(0).says("walferry.yaml is valid: 1 database")
}

// A deployment without a file keeps its slot, after an upgrade and when it gets a file.
func TestTheEnvironmentKeepsItsSlot(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("WALFERRY_DSN", "postgres://walferry@127.0.0.1:1/shop")
	walferry(t, "config", "new", "-c", "-").exits(0).says("slot: walferry_shop")
	t.Setenv("WALFERRY_BROKERS", "127.0.0.1:1")
	cfg, err := readConfig(fromEnvironment, nil)
	if err != nil {
		t.Fatal(err)
	}
	if db := cfg.Databases[0]; db.Slot != "walferry" || !db.CatchesUp() {
		t.Errorf("got the slot %s and catch_up: %s, want walferry and auto", db.Slot, db.CatchUp.Mode)
	}
	walferry(t, "config", "new", "-c", "-").exits(0).says("slot: walferry\n")
	walferry(t, "config", "new", "-c", "-", "--dsn", "postgres://walferry@127.0.0.1:1/billing").exits(0).says("slot: walferry_billing")
}

func TestAConfigurationFromStandardInput(t *testing.T) {
	file, err := os.Open(configFile(t, "", "a@127.0.0.1:1"))
	if err != nil {
		t.Fatal(err)
	}
	defer func(before *os.File) { os.Stdin = before; file.Close() }(os.Stdin)
	os.Stdin = file
	walferry(t, "config", "validate", "-c", "-").exits(0).says("standard input is valid")
	cmd := runCommand(newProcess())
	if err := cmd.ParseFlags([]string{"--config", "-"}); err != nil {
		t.Fatal(err)
	}
	if _, err := reloader(cmd, needsNothing, false)(); err == nil || !strings.Contains(err.Error(), "only a file can be read again") {
		t.Errorf("a reload: got %v, want a refusal", err)
	}
}

func TestNoSuggestionDeletes(t *testing.T) {
	for _, line := range []string{"prun", "p", "dorp", "stop", "setle", "checkpoint forgot", "dlq skp"} {
		said := walferry(t, strings.Fields(line)...).exits(exitUsage, "unknown command").stderr
		for _, command := range []string{"prune`", "drop`", "settle`", "forget`", "skip`"} {
			if strings.Contains(said, command) {
				t.Errorf("%s: %s", line, said)
			}
		}
	}
	walferry(t, "puase").exits(exitUsage, "did you mean `walferry pause`?")
}

func TestADSNInPlaceOfAFileIsNotRepeated(t *testing.T) {
	const dsn = "postgres://app:hunter2@127.0.0.1:1/shop"
	t.Chdir(t.TempDir())
	walferry(t, "config", "new", "--dsn", dsn, "--name", "shop", "--brokers", "127.0.0.1:1").exits(0)
	for _, args := range [][]string{
		{"config", "from-debezium", dsn},
		{"route", "--sample", dsn},
		{"config", "new", "--dsn", dsn, "--name", "shop", "--brokers", "127.0.0.1:1", "--config", dsn},
	} {
		if got := walferry(t, args...).stderr; strings.Contains(got, "hunter2") || !strings.Contains(got, "not a connection string") {
			t.Errorf("%s: got %s, want an error without the password", args[:2], got)
		}
	}
}
