package volume

import (
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"

	"github.com/creack/pty"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// Each command waits for a lock in the middle of its work, until the terminal shows how far it has come.
func TestUpkeepCommandsShowTheirProgress(t *testing.T) {
	t.Parallel()
	o := newAgedOutbox(t, servers.NewestPostgres, "id")
	o.create()
	o.Exec("CREATE TABLE second (LIKE outbox INCLUDING ALL)")
	o.SetUp(withAudit, site.Keys{Table: "on_poison: halt}, {table: second"})
	o.insert(10, 10*day, 0)
	o.Run().AwaitState("streaming", "verified_rows:10")
	blocker := o.Connect()
	for _, c := range []struct{ line, lock, want string }{
		{"audit", "second", "10 rows compared with their checksums"},
		{"settle --assume-delivered", "second", "10 rows compared with their checksums"},
		{"prune --keep 7d", "outbox IN SHARE MODE", "10 rows checked for deletion"},
	} {
		screen, terminal, err := pty.Open()
		o.Check(err)
		var shown site.Transcript
		go func() { _, _ = io.Copy(&shown, screen) }()
		_, err = blocker.Exec(t.Context(), "BEGIN; LOCK "+c.lock)
		o.Check(err)

		cmd := exec.Command(site.Binary(t), strings.Fields(c.line)...)
		cmd.Env = append(cmd.Environ(), "SITE_ADMIN=127.0.0.1:0", "WALFERRY_CONFIG="+o.Path)
		cmd.Stderr = terminal
		p := site.Launch(t, cmd, io.Discard)
		site.Await(t, "the progress of "+c.line, func() error {
			if !strings.Contains(shown.String(), c.want) {
				return fmt.Errorf("got %.300q, want %q", shown.String(), c.want)
			}
			return nil
		})
		_, err = blocker.Exec(t.Context(), "COMMIT")
		o.Check(err)
		p.Exit(0)
		terminal.Close()
		screen.Close()
	}
}
