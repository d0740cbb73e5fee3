package setup

import (
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// firstCommand returns the arguments of the first command that doctor advises for an error.
func firstCommand(d *site.Deployment, parts ...string) string {
	d.T.Helper()
	found := regexp.MustCompile(`(?s)\n +error .*?\n +shell +walferry ([^\n]*)`).FindStringSubmatch(d.Do(1, "doctor", parts...))
	if found == nil {
		d.T.Fatal("doctor advises no command")
	}
	return found[1]
}

func TestDoctorAdvisesToAdoptAForeignSlot(t *testing.T) {
	t.Parallel()
	for name, broker := range map[string]func(*site.Site) site.Broker{"kafka": brokers.Kafka, "state in Postgres": brokers.File} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site.New(t)
			d := &site.Deployment{Site: s, Source: site.WAL, Broker: broker(s)}
			d.Use()
			d.Exec(ownTable + "CREATE PUBLICATION p FOR TABLE outbox")
			d.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", d.Name)
			d.Write("a1")
			d.Exec("SELECT pg_logical_slot_get_binary_changes($1, NULL, NULL, 'proto_version', '1', 'publication_names', 'p')", d.Name)
			d.Write("a2")
			d.Exec("DELETE FROM outbox") // only the slot has a2 now

			const condition = "if the slot is that of Debezium"
			command := firstCommand(d, condition)
			if !strings.HasPrefix(command, "init --adopt-slot") {
				t.Fatalf("got the advice %s, want init --adopt-slot", command)
			}
			d.Do(1, "status", condition)
			d.Do(0, command, "walferry run --adopt-slot")
			d.Run("--adopt-slot")
			d.Expect("a2")
		})
	}
}

func TestDoctorAdvisesToRepairItsOwnSlot(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	d := &site.Deployment{Site: s, Source: site.WAL, Broker: brokers.File(s)}
	d.SetUp()
	d.Write("a1")
	d.Do(0, "run --until-lsn "+d.Query("SELECT pg_current_wal_lsn()"))
	d.Exec("DROP SCHEMA walferry_state CASCADE")
	if command := firstCommand(d); !strings.HasPrefix(command, "repair") {
		t.Errorf("got the advice %s, want repair", command)
	}
}
