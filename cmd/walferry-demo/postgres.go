package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/servers/download"
)

// startPostgres starts a server of the demo's own. It ends with this process, however that ends, and its data with it,
// unless they are kept.
func (p *place) startPostgres(ctx context.Context, say func(string, ...any)) error {
	say("postgres  starting version 18")
	for _, variable := range os.Environ() { // libpq's variables would change how we connect to it
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "PG") {
			if err := os.Unsetenv(name); err != nil {
				return err
			}
		}
	}
	settings := map[string]string{}
	if p.polls() {
		settings["wal_level"] = "replica"
		say("postgres  with wal_level = replica: it has no logical replication")
	}
	server, err := servers.Postgres(ctx, "18", servers.PostgresOptions{
		Settings: settings,
		Fsync:    true,
		Password: rand.Text(), // the port is open to everybody on this machine
		Fetch:    func(ctx context.Context, dir string) error { return download.Postgres(ctx, dir, say) },
	})
	if err != nil {
		return fmt.Errorf("%w; --postgres takes a running server instead", err)
	}
	p.server, p.dsn = server, server.DSN("postgres")
	dir, what, end := filepath.Dir(server.DataDir()), "removed at the end", server.Close
	remove := dir
	if p.keep {
		what, remove, end = "kept", "", func() error { return server.Stop("fast") }
		p.restart, err = server.Keep()
		p.dsnFile = filepath.Join(dir, "dsn")
		err = errors.Join(err, os.WriteFile(p.dsnFile, []byte(p.dsn+"\n"), 0o600))
	}
	dismiss, watchErr := startWatchdog(server.PID(), remove)
	p.later(func(context.Context) error { defer dismiss(); return end() })
	say("postgres  runs, with its data in %s, %s", dir, what)
	return errors.Join(err, watchErr)
}

// watchdog waits for the end of its standard input, then ends process $1 and removes directory $2, if it is not empty.
const watchdog = `read -r _; kill -QUIT "$1"; for _ in 1 2 3 4 5 6 7 8 9 10; do rm -rf "$2" && break; sleep 1; done`

// startWatchdog starts a process that ends the server and removes dir when this process has died without dismissing it:
// the kernel then closes the pipe between them.
func startWatchdog(server int, dir string) (dismiss func(), err error) {
	cmd := exec.Command("/bin/sh", "-c", watchdog, "walferry-demo-watchdog", strconv.Itoa(server), dir)
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // what ends our process group does not end it
	if _, err = cmd.StdinPipe(); err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return func() {}, fmt.Errorf("start the watchdog: %w", err)
	}
	return func() { _, _ = cmd.Process.Kill(), cmd.Wait() }, nil
}
