// Package servers_test tests internal/testkit/servers, which starts and breaks the servers of all other tests.
package servers_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// TestMain runs the tests or, in the child process of [TestServerDiesWithItsParent], the server that is to die.
func TestMain(m *testing.M) {
	if version := os.Getenv("SERVERS_TEST_CHILD"); version != "" {
		if err := runChild(version); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// runChild starts a server, writes its pid and directory to standard output and waits to be killed.
func runChild(version string) error {
	pg, err := servers.Postgres(context.Background(), version, servers.PostgresOptions{})
	if err != nil {
		return err
	}
	fmt.Println(pg.PID(), scratchOf(pg))
	_, err = io.Copy(io.Discard, os.Stdin)
	return errors.Join(err, pg.Close())
}

// scratchOf returns the directory with everything that a server writes.
func scratchOf(pg *servers.PG) string { return filepath.Dir(pg.DataDir()) }

// alive reports whether a process runs. A zombie does not.
func alive(pid int) bool {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	ended := bytes.Contains(status, []byte("State:\tZ")) || bytes.Contains(status, []byte("State:\tX"))
	return err == nil && !ended
}

// useOwnDataFolder hides the servers of this test from other processes,
// each of which removes the abandoned directories that it finds.
func useOwnDataFolder(t *testing.T) {
	t.Helper()
	dir, err := os.MkdirTemp("", "walferry-data-") // the account of Postgres cannot reach t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("WALFERRY_TEST_DATA", dir)
}

// The kernel ends a server whose parent was killed, and the next start of a server removes what it left.
func TestServerDiesWithItsParent(t *testing.T) {
	useOwnDataFolder(t)
	child := exec.CommandContext(t.Context(), os.Args[0])
	child.Env = append(os.Environ(), "SERVERS_TEST_CHILD=17")
	child.Stderr = os.Stderr
	stdout, err := child.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdin, err := child.StdinPipe() // what the child waits on
	if err != nil {
		t.Fatal(err)
	}
	defer stdin.Close()
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	var postmaster int
	var dir string
	if _, err := fmt.Fscanln(stdout, &postmaster, &dir); err != nil {
		t.Fatalf("the child has not started its server: %v", err)
	}
	if !alive(postmaster) {
		t.Fatalf("postmaster %d does not live", postmaster)
	}
	if err := child.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = child.Wait() // it was killed
	site.Await(t, "the end of the server", func() error {
		if alive(postmaster) {
			return fmt.Errorf("postmaster %d lives", postmaster)
		}
		return nil
	})
	if _, err := os.Stat(dir); err != nil {
		t.Fatalf("want the killed child's directory to be left: %v", err)
	}
	startPostgres(t, "17", servers.PostgresOptions{})
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("stat %s: got error %v, want that it does not exist", dir, err)
	}
}
