//go:build kubernetes && linux

package kubernetes_test

import (
	"fmt"
	"io"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// With one replica, the old and the new pod run at the same time.
func TestASingleInstanceIsReplacedWithoutDuplicates(t *testing.T) {
	u := newUser(t)
	u.configure("replicas: 1\n")
	u.createSecrets(u.postgres)
	u.deploy("--wait")
	a := u.watchArrivals()
	orders := u.Load(site.InsertOutbox, 200)
	old := u.leader()
	repeated := a.during("a new image", func() {
		u.deploy("--set image.tag=next")
		u.run("kubectl wait --for=delete --timeout=2m " + old)
	})
	if repeated > 0 {
		t.Errorf("got %d duplicates, want none", repeated)
	}
	orders.Prove(u.payloads("order"))
}

func TestANewPasswordNeedsNoRollout(t *testing.T) {
	u := newUser(t)
	u.configure("")
	u.createSecrets(u.postgres)
	u.deploy("--wait")
	a := u.watchArrivals()
	orders := u.Load(site.InsertOutbox, 200)
	a.during("a new password", func() {
		u.Exec("ALTER ROLE walferry PASSWORD 'rotated'")
		u.Exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'walferry'")
		u.run(fmt.Sprintf(`kubectl patch secret walferry -p '{"stringData": {"dsn": "postgres://walferry:rotated@%s/%s"}}'`, u.postgres, u.Name))
		u.AwaitQuery("true", "SELECT confirmed_flush_lsn >= $1::text::pg_lsn FROM pg_replication_slots WHERE slot_name = 'walferry'",
			u.Query("SELECT pg_current_wal_lsn()"))
		u.awaitRollout()
	})
	orders.Prove(u.payloads("order"))
}

// With server-side apply, Helm must be able to change the field that the manual lets kubectl set.
func TestAnUpgradeAfterAScale(t *testing.T) {
	u := newUser(t)
	u.configure("")
	u.createSecrets(u.postgres)
	u.deploy("")
	u.run(u.manual("--replicas=0"))
	u.run("kubectl scale deployment/shop-walferry --replicas=2")
	u.deploy("--set replicas=1 --wait")
	u.run("kubectl get deployment/shop-walferry -o jsonpath=[{.spec.replicas}]", "[1]")
}

func TestAMissingSecretIsNamedInTheEvents(t *testing.T) {
	u := newUser(t)
	u.configure("")
	if output, err := u.helm("--set init.activeDeadlineSeconds=10"); err == nil {
		t.Fatalf("got %s, want a failure", output)
	}
	u.run("kubectl get events", `secret "walferry" not found`)
	u.createSecrets(u.postgres)
	u.deploy("--wait")
}

func TestAnInstallAfterHelmWasKilled(t *testing.T) {
	u := newUser(t)
	u.configure("")
	install := site.Launch(t, u.command("exec "+u.manual("helm upgrade --install")), io.Discard) // it waits for the Secrets
	u.run("kubectl wait --for=create job/shop-walferry-init --timeout=2m")
	install.Kill()
	output, _ := u.helm("") // its output has the error
	u.expect("helm", output, nil, []string{"in progress"})
	u.run("helm uninstall shop")
	u.createSecrets(u.postgres)
	u.deploy("--wait")
}
