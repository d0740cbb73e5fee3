//go:build kubernetes && linux

package kubernetes_test

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

const (
	secondTable = "--set 'config.databases[0].outbox[1].table=public.invoices'"
	wrongBroker = "--set config.sink.nats.url=nats://" + nodeAddress + ":1"
)

func TestTheLifeOfARelease(t *testing.T) {
	u := newUser(t)
	u.configure("")
	u.createSecrets(u.postgres)
	notes := u.deploy("")
	u.awaitRollout()
	a := u.watchArrivals()
	orders := u.Load(site.InsertOutbox, 200)
	u.followNotes(notes)

	for _, tag := range []string{"next", "dev", "next"} {
		repeated := a.during("a new image", func() {
			u.deploy("--set image.tag=" + tag)
			u.awaitRollout()
		})
		if repeated > 0 {
			t.Errorf("got %d duplicates, want none from a rolling upgrade", repeated)
		}
	}
	var invoices *site.Load
	a.during("a new table", func() {
		u.deploy(secondTable) // Helm returns while the old leader still runs
		invoices = u.Load(strings.NewReplacer("INTO outbox", "INTO invoices", "'order'", "'invoice'").Replace(site.InsertOutbox), 50)
		u.awaitRollout()
	})
	a.during("a wrong broker", func() { u.tryAWrongBroker(secondTable) })
	a.during("the leader is deleted", func() {
		u.run("kubectl delete " + u.leader())
		u.awaitRollout()
	})
	a.during("the slot is lost and repaired", u.loseAndRepairTheSlot)

	orders.Prove(u.payloads("order"))
	invoices.Prove(u.payloads("invoice"))
	_, removal, _ := strings.Cut(notes, "To remove walferry:")
	u.runInTerminal(removal, "dropped slot", "uninstalled")
	u.expectNoSlot()
	u.run("kubectl delete job shop-walferry-init") // of the upgrade that has failed
	u.await("kubectl get all,configmaps,poddisruptionbudgets -l app.kubernetes.io/name=walferry", "No resources found")
}

// followNotes runs what Helm has printed about a look at walferry.
func (u *user) followNotes(notes string) {
	_, look, _ := strings.Cut(notes, "See what walferry does:")
	look, _, _ = strings.Cut(strings.TrimSpace(look), "\n\n")
	lines := strings.Split(look, "\n")
	u.run(strings.Join(lines[:len(lines)-1], "\n"), "successfully rolled out", "leader")
	forwarding := u.command("exec " + lines[len(lines)-1])
	defer site.Launch(u.T, forwarding, io.Discard).Kill()
	u.await("exec 3<>/dev/tcp/127.0.0.1/9400; printf 'GET / HTTP/1.0\r\n\r\n' >&3; cat <&3", "walferry</title>")
}

// tryAWrongBroker upgrades with init, which refuses, and without it. Then it rolls back.
func (u *user) tryAWrongBroker(flags string) {
	flags += " " + wrongBroker
	good := u.pods()
	if output, err := u.helm(flags); err == nil || !slices.Equal(u.pods(), good) {
		u.T.Fatalf("got %s and %s, want a failure, and still %s", output, u.pods(), good)
	}
	u.run("kubectl logs job/shop-walferry-init", "connect to NATS")

	u.deploy(flags + " --set init.enabled=false")
	if output, err := u.try("kubectl rollout status deployment/shop-walferry --timeout=25s"); err == nil {
		u.T.Fatalf("got %s, want a rollout that stops", output)
	}
	if leader := u.leader(); !slices.Contains(good, leader) {
		u.T.Fatalf("%s leads, want one of %s", leader, good)
	}
	u.T.Log(u.run("kubectl get " + instances))
	u.run("kubectl logs --tail=20 -l app.kubernetes.io/component=bridge", "connect to NATS")
	// The revision before this one has failed, and has the wrong broker too.
	u.run(`helm rollback shop "$(helm history shop | awk '/superseded/ {last = $1} END {print last}')"`)
	u.awaitRollout()
}

func (u *user) loseAndRepairTheSlot() {
	u.Exec(`DO $$ BEGIN LOOP BEGIN
		PERFORM pg_terminate_backend(active_pid) FROM pg_replication_slots;
		PERFORM pg_drop_replication_slot('walferry');
		RETURN;
	EXCEPTION WHEN object_in_use THEN END; END LOOP; END $$`)
	u.await("kubectl get "+instances+" -o jsonpath='[{.items[*].status.containerStatuses[0].lastState.terminated.exitCode}]'", "[67 67]")
	u.run(u.manual("kubectl create job"))
	u.run("kubectl exec job/shop-walferry-command -- walferry repair --dry-run", "would publish")
	u.run(u.manual("--replicas=0"))
	u.runInTerminal(u.manual("walferry repair"), "[y/n]")
	u.awaitRollout()
}
