package servers

import "testing"

func TestCopiesOfATemplateAreDifferentClusters(t *testing.T) {
	const systemID = "SELECT system_identifier::text FROM pg_control_system()"
	for _, version := range PostgresVersions() {
		t.Run(version, func(t *testing.T) {
			first := startPostgres(t, version, PostgresOptions{})
			second := startPostgres(t, version, PostgresOptions{})
			if _, err := second.template(t.Context()); err != nil {
				t.Fatalf("the clusters are no copies: %v", err)
			}
			id, err := first.queryValue(t.Context(), systemID)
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
