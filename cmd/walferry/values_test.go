package main

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// A command that has understood its flags goes on to the configuration, which is missing.
func TestFlagsTakeTheSpellingsOfFiles(t *testing.T) {
	const at = "walferry-position:7312345678901234567/1/0/15a1db3/4"
	for _, line := range []string{
		"init|--timeout=1d", "doctor|--timeout=2 min", "recover|--timeout=PT5M", "shadow|--duration=1H|--wait=1d", "settle|--assume-delivered|--timeout=1d",
		"prune|--keep=1w|--timeout=1d", "prune|--keep=1d12h", "reconcile|--memory=1.5Gi|--timeout=1d", "reconcile|--memory=100,000,000",
		"dlq|retry|--timeout=1d|--discard=" + at, "dlq|add|--timeout=1d|" + at, "dlq|skip|" + at,
		"replay|--from-time=2020-03-01 10:00:00.038672+00|--to-time=7d|--to=STDOUT", "replay|--from-lsn=" + at + "|--to-lsn=" + at,
	} {
		walferry(t, append(strings.Split(line, "|"), "-c", t.TempDir()+"/none.yaml")...).exits(exitConfig, "read the configuration")
	}
	walferry(t, "init", "--timeout=10").exits(exitUsage, "must be a duration such as")
	walferry(t, "replay", "--from-time=2020-03-01 10:00").exits(exitUsage, "needs its time zone")
	if help := walferry(t, "recover", "--help").stdout; strings.Contains(help, "(default 0") {
		t.Errorf("the help has a default of 0:\n%s", help)
	}
}

// walferry fails each of these if the password is in the output.
func TestAMisplacedConnectionStringIsNotPrinted(t *testing.T) {
	path, dsn := configFile(t, "", "shop@"+servers.FreeAddr(t)), "postgres://app:"+secret+"@"+servers.FreeAddr(t)+"/shop"
	for _, args := range [][]string{
		{dsn},
		{"init", dsn},
		{"init", "--admin-dsn", "host=db", "password=" + secret},
		{"status", "-c", path, "--database", dsn},
		{"init", "-c", path, "--admin-dsn-file", dsn},
		{"init", "-c", path, "--admin-dsn", "'" + dsn + "?sslmode=disable"},
		{"init", "-d" + dsn},
		{"init", "--timeout", dsn},
	} {
		walferry(t, args...).exits(exitUsage)
	}
	walferry(t, "status", "-c", dsn).exits(exitConfig, "--config")
	walferry(t, "config", "new", "-c", "-", "--dsn", "mysql://app:"+secret+"@db/shop?a=b").exits(exitConfig, "write postgres://")
}
