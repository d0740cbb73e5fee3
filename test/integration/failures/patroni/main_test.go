//go:build patroni

// Package patroni tests the manual's recipes for Patroni, with etcd, HAProxy, Kafka and Prometheus.
//
// With the flag -artifacts, the whole logs of the nodes and the instances are kept.
package patroni

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

const (
	retainMiB = 16
	limitMiB  = 256 // max_slot_wal_keep_size
)

// stack is a deployment on a cluster of Patroni. Its database and slots have the names of the manual.
type stack struct {
	*site.Deployment
	cluster       *servers.PatroniCluster
	primary       int  // the node
	patroniCopies bool // Patroni copies the slot, and not Postgres
	edits         int  // of Patroni's configuration
	instances     []*site.Process
	load          *site.Load
	monitor       *servers.Monitor
}

// onEachVersion runs a test with a cluster that knows nothing of walferry yet.
func onEachVersion(t *testing.T, test func(s *stack, version string)) {
	t.Parallel()
	for _, version := range []string{"15", "18"} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			test(newStack(t, version), version)
		})
	}
}

// reachFiveDigits uses up transaction IDs. Patroni 4.1 compares them as text, so it never calls a copy safe if they
// pass 999 while it waits.
const reachFiveDigits = "DO $$ BEGIN WHILE pg_current_xact_id() < '10000' LOOP COMMIT; END LOOP; END $$"

func newStack(t *testing.T, version string) *stack {
	at := &site.Site{T: t, Name: "walferry_shop", Dir: t.TempDir()}
	at.Path = filepath.Join(at.Dir, "walferry.yaml")
	kafka, _ := brokers.BreakableKafka(at)
	cluster, err := servers.Patroni(t.Context(), version)
	at.Check(err)
	t.Cleanup(func() { at.Check(cluster.Close()) })
	s := &stack{Deployment: &site.Deployment{Site: at, Source: site.WAL, Broker: kafka}, cluster: cluster}
	artifacts := t.ArtifactDir()
	t.Cleanup(func() { s.saveLogs(artifacts) })

	s.DSN = superuser(cluster.PrimaryAddr(), "postgres")
	s.Exec(reachFiveDigits)
	s.Exec("CREATE DATABASE shop")
	s.DSN = superuser(cluster.PrimaryAddr(), "shop")
	s.Exec(createOrders)
	s.editConfig(fmt.Sprintf("postgresql: {parameters: {max_slot_wal_keep_size: %dMB}}", limitMiB))
	return s
}

func superuser(address, database string) string {
	return "postgres://postgres@" + address + "/" + database + "?sslmode=disable"
}

func (s *stack) saveLogs(dir string) {
	for node := range 2 {
		log := s.logOf(node)
		s.Check(os.WriteFile(filepath.Join(dir, fmt.Sprint("node", node, ".log")), []byte(log), 0o600))
		if s.T.Failed() {
			s.T.Logf("node%d:\n%s", node, log[max(0, len(log)-8000):])
		}
	}
	for i, p := range s.instances {
		s.Check(os.WriteFile(filepath.Join(dir, fmt.Sprint("walferry", i, ".log")), []byte(p.Output()), 0o600))
	}
}

// start runs init, and starts two instances and the writers. Nothing restarts an instance.
func (s *stack) start() {
	s.Do(0, "init --admin-dsn "+s.DSN)
	for _, state := range []string{"streaming", "standby"} {
		p := s.Run("--recover")
		s.instances = append(s.instances, p)
		p.AwaitState(state)
	}
	s.load = s.Load(insertOrder, 40)
}

// await is site.Await, but ends the test as soon as an instance has ended.
func (s *stack) await(what string, check func() error) {
	s.T.Helper()
	site.Await(s.T, what, func() error {
		for i, p := range s.instances {
			if p.Ended() {
				s.T.Fatalf("instance %d has ended with %d during the wait for %s", i, p.Wait(), what)
			}
		}
		return check()
	})
}
