//go:build kubernetes && linux

package kubernetes_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

// awaitOrders waits until the stream has so many orders.
func (u *user) awaitOrders(want int) {
	u.T.Helper()
	site.Await(u.T, "the orders", func() error {
		if got := len(u.payloads("order")()); got != want {
			return fmt.Errorf("got %d, want %d", got, want)
		}
		return nil
	})
}

func TestAFailedInstallCanBeRepeated(t *testing.T) {
	u := newUser(t)
	u.configure("")
	u.createSecrets(u.postgres)
	table, err := os.ReadFile(repo.Path("deploy/postgres/outbox.sql"))
	u.Check(err)
	u.Exec(string(table))
	u.Exec(site.InsertOutbox, "older", "{}")
	if output, err := u.helm(""); err == nil {
		t.Fatalf("got %s, want a failure because of the row", output)
	}
	u.run("kubectl logs job/shop-walferry-init", "Choose --backfill")

	const backfill = "--set 'init.installArgs={--backfill}'"
	u.deploy(backfill)
	u.deploy(backfill)
	u.awaitRollout()
	u.Exec(site.InsertOutbox, "newer", "{}")
	u.awaitOrders(2)
}

func TestASlotThatAnUninstallHasLeftCanBeDropped(t *testing.T) {
	u := newUser(t)
	u.configure("")
	u.createSecrets(u.postgres)
	u.deploy("")
	u.run("helm uninstall shop --cascade=foreground --wait")
	u.AwaitQuery("false", "SELECT bool_or(active) FROM pg_replication_slots")

	u.deploy("--set replicas=0,init.enabled=false")
	u.run(u.manual("kubectl create job"))
	u.runInTerminal(u.manual("helm uninstall"), "dropped slot", "uninstalled")
	u.expectNoSlot()
}

func TestABadRolloutKeepsAGoodInstance(t *testing.T) {
	u := newUser(t)
	u.configure("")
	u.createSecrets(u.postgres)
	for _, replicas := range []string{"--set replicas=2", "--set replicas=1"} {
		u.deploy(replicas + " --wait")
		good := u.pods()
		if output, err := u.helm(replicas + " --set init.enabled=false --wait --timeout=25s " + wrongBroker); err == nil {
			t.Fatalf("%s: got %s, want a rollout that stops", replicas, output)
		}
		if leader := u.leader(); !slices.Contains(good, leader) {
			t.Fatalf("%s: %s leads, want one of %s", replicas, leader, good)
		}
	}
}

// The proxy starts late. The jobs must end although it does not.
func TestASidecarAndFurtherVolumes(t *testing.T) {
	u := newUser(t)
	u.createSecrets("127.0.0.1:5432")
	u.configure(strings.NewReplacer("PROXY_IMAGE", "helper:dev", "PROXY_ARGS", "'127.0.0.1:5432', '"+u.postgres+"'").Replace(u.manual("initContainers")))
	u.run("kubectl create configmap postgres-ca --from-literal=ca.crt=unused")
	u.deploy("--set podAnnotations.team=shop")
	u.awaitRollout()
	a := u.watchArrivals()
	orders := u.Load(site.InsertOutbox, 200)
	a.during("a restart with a sidecar", func() {
		u.run("kubectl rollout restart deployment/shop-walferry")
		u.awaitRollout()
	})
	orders.Prove(u.payloads("order"))

	u.run(u.manual("kubectl create job"))
	u.await("kubectl exec job/shop-walferry-command -- walferry status", "flowing")
	const facts = ` -o jsonpath='{.items[0].metadata.annotations}{.items[0].spec.containers[0].volumeMounts[*].mountPath}'`
	u.run("kubectl get pods -l app.kubernetes.io/component=command"+facts, "sidecar.istio.io/inject", `"team"`, "/etc/postgres-ca")
	if got := u.run("kubectl get "+instances+facts, `"team"`, "/etc/postgres-ca"); strings.Contains(got, "istio") {
		t.Errorf("got %s, want the instances without the annotations of the jobs", got)
	}
}

func TestAKilledContainerIsListedOnce(t *testing.T) {
	u := newUser(t)
	u.configure("")
	u.createSecrets(u.postgres)
	u.deploy("--set replicas=1 --wait")
	pod := u.leader()
	const status = "kubectl exec deployment/shop-walferry -- walferry status"
	u.await(status+" --admin-listen 127.0.0.1:1", ": leader") // its record is stored
	id := u.run("kubectl get -o jsonpath={.status.containerStatuses[0].containerID} " + pod)
	u.run("ctr --namespace k8s.io tasks kill --signal KILL " + strings.TrimPrefix(id, "containerd://"))
	u.await("kubectl get -o jsonpath='{.status.containerStatuses[0].restartCount} {.status.containerStatuses[0].ready}' "+pod, "1 true")
	if got := u.run(status, ": leader"); strings.Contains(got, "silent") {
		t.Errorf("got %s, want only the running instance", got)
	}
}
