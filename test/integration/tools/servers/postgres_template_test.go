package servers_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// wantTemplate fails unless there is a template beside the binaries of a server.
func wantTemplate(t *testing.T, pg *servers.PG) {
	t.Helper()
	command, err := os.ReadFile(filepath.Join(pg.DataDir(), "postmaster.opts"))
	if err != nil {
		t.Fatal(err)
	}
	binaries, _, _ := strings.Cut(string(command), "/bin/postgres ")
	if _, err := os.Stat(binaries + "-template"); err != nil {
		t.Fatalf("the clusters are no copies: %v", err)
	}
}

func TestCopiesOfATemplateAreDifferentClusters(t *testing.T) {
	const systemID = "SELECT system_identifier::text FROM pg_control_system()"
	for _, version := range servers.PostgresVersions() {
		t.Run(version, func(t *testing.T) {
			first := startPostgres(t, version, servers.PostgresOptions{})
			second := startPostgres(t, version, servers.PostgresOptions{})
			wantTemplate(t, second)
			id, err := queryValue(t.Context(), first, systemID)
			if err != nil {
				t.Fatal(err)
			}
			wantValue(t, second, "SELECT (("+systemID+") = '"+id+"')::text", "false")

			// Crash recovery compares the identifier in the WAL with that in the control file.
			mustExec(t, first, "CREATE TABLE kept AS SELECT 'row' AS value")
			if err := first.Kill(); err != nil {
				t.Fatal(err)
			}
			if err := first.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			wantValue(t, first, "SELECT value FROM kept", "row")
			wantValue(t, first, systemID, id)
		})
	}
}
