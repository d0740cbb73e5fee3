package setup

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/patience"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// The quick start of the README leads from a Postgres and a Kafka to the first record, with at most six commands, and with two more
// to its replay. Only the addresses in its first line are changed, and that of the status page, which may be in use.
func TestQuickStartOfTheREADME(t *testing.T) {
	text, err := os.ReadFile(filepath.Join("..", "..", "..", "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n## Quick start\n")
	section, _, _ = strings.Cut(section, "\n## ")
	commands := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1)
	if len(commands) < 7 || len(commands) > 8 || !strings.HasPrefix(commands[0][1], "export DSN=") {
		t.Fatalf("the quick start has %d commands, want at most 8, of which the first sets the addresses", len(commands))
	}
	pg, err := servers.Postgres(t.Context(), "18", servers.PostgresOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pg.Close() })
	kafka, err := servers.Kafka(t.Context(), servers.KafkaOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = kafka.Close() })
	commands[0][1] = fmt.Sprintf("export DSN='%s' KAFKA='%s'\n", pg.DSN("postgres"), kafka.Addr())

	dir, path := t.TempDir(), toolsOfTheQuickStart(t)
	var started atomic.Int64
	ctx, cancel := patience.Context(t.Context(), world.Patience, func() string { return fmt.Sprint(started.Load()) })
	defer cancel()
	bash := func(script string) *exec.Cmd {
		started.Add(1)
		cmd := exec.CommandContext(ctx, "bash", "-e", "-c", commands[0][1]+script)
		cmd.Dir, cmd.Env, cmd.WaitDelay = dir, []string{"PATH=" + path, "HOME=" + dir}, time.Second // bash's child may outlive it
		return cmd
	}
	conn, err := pgx.Connect(ctx, pg.DSN("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(ctx)
	w := &world.World{T: t, Conn: conn}
	var previous, output []byte
	for _, command := range commands[1:] {
		if command[1] == "walferry run\n" { // in a second terminal
			run := world.Start(t, filepath.Join(filepath.SplitList(path)[0], "walferry"), "run", "--config", filepath.Join(dir, "walferry.yaml"))
			defer run.Terminate()
			continue
		}
		// psql is not among the servers' binaries. On a machine without it, the same SQL goes through the driver.
		if _, err := exec.LookPath("psql"); err != nil && strings.HasPrefix(command[1], "psql ") {
			_, sql, _ := strings.Cut(strings.TrimSuffix(command[1], "END\n"), "\n")
			w.Exec(sql)
			continue
		}
		if strings.HasPrefix(command[1], "walferry replay") { // a reader is slower than checkpoint.interval
			end := w.Postgres().WALEnd()
			world.Await(t, "the next checkpoint", func() error {
				return conn.QueryRow(ctx, "SELECT FROM pg_replication_slots WHERE active AND confirmed_flush_lsn >= $1::text::pg_lsn", end).Scan()
			})
		}
		previous = output
		if output, err = bash(command[1]).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", command[1], err, output)
		}
		t.Logf("%s%s", command[1], output)
		if strings.HasPrefix(command[1], "walferry config new") {
			world.ReplaceInFile(t, filepath.Join(dir, "walferry.yaml"), "127.0.0.1:9400", servers.HeldAddr(t))
		}
	}
	for want, got := range map[string][]byte{`{"total": 99.5}`: previous, "1 to replay.outbox.event.order": output} {
		if !strings.Contains(string(got), want) || !strings.Contains(section, want+"`") {
			t.Errorf("a command printed %s, want %s, as the README says", got, want)
		}
	}
}

// toolsOfTheQuickStart returns a PATH with walferry and Kafka's console consumer.
func toolsOfTheQuickStart(t *testing.T) string {
	t.Helper()
	built := site.Binary(t)
	jars, err := filepath.Abs(filepath.Join("..", "..", "..", ".cache", "servers", "kafka", "lib", "*"))
	if err != nil {
		t.Fatal(err)
	}
	bin := t.TempDir()
	consumer := fmt.Sprintf("#!/bin/sh\nexec java -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp '%s' org.apache.kafka.tools.consumer.ConsoleConsumer \"$@\"\n", jars)
	if err := os.WriteFile(filepath.Join(bin, "kafka-console-consumer.sh"), []byte(consumer), 0o755); err != nil { //nolint:gosec // it is a program
		t.Fatal(err)
	}
	if err := os.Symlink(built, filepath.Join(bin, "walferry")); err != nil {
		t.Fatal(err)
	}
	return bin + string(os.PathListSeparator) + os.Getenv("PATH")
}
