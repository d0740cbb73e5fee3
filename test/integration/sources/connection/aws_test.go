package connection

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/world"
)

// onAWS returns a world whose Postgres and Kafka both want a login by IAM.
func onAWS(t *testing.T) (*world.StandIn, *awsAccount) { return onAWSWith(t, 1) }

func onAWSWith(t *testing.T, brokers int) (*world.StandIn, *awsAccount) {
	k, account, ca := world.NewStandIn(t, brokers), newAWSAccount(t), certs.NewAuthority("rds")
	account.msk(k)
	k.DSN = fmt.Sprintf("postgres://postgres@%s/%s?sslmode=verify-full&sslrootcert=%s", account.rds(k.Admin, ca), k.Prefix, ca.File(t))
	k.Database, k.Kafka = "aws_iam: true, aws_region: "+awsRegion, "sasl: {mechanism: AWS_MSK_IAM, aws_region: "+awsRegion+"}"
	k.Env = account.env()
	return k, account
}

func TestEveryCommandLogsInByIAM(t *testing.T) {
	world.Parallel(t)
	k, account := onAWS(t)
	k.Database += ", retain: {max_bytes: 1GiB}"
	t.Cleanup(func() { k.Postgres().DropSlot(k.Prefix + "_retain") })
	k.Ends("init", 0)
	k.Ends("checkpoint save start", 0)
	k.Insert("k", "1")
	k.CatchUp()
	if err := account.hasSeen("sql", "replication", "kafka"); err != nil {
		t.Error(err)
	}
	k.Ends("doctor", 0)
	k.Ends("status", 0)
	k.Ends("replay --from start", 0, "1 to replay.")
	k.Ends("dlq list", 0)
	k.Insert("k", "2")
	k.Postgres().DropSlot(k.Prefix)
	k.Ends("recover", 0)
	k.AwaitValues("1 2")
	run := k.Cli("run")
	k.Ends("reconcile", 0)
	k.Ends("prune --keep 1h", 0)
	run.Terminate()
	k.Ends("drop --yes", 0)
}

func TestIAMKeysAreRotatedWhileItRuns(t *testing.T) {
	world.Parallel(t)
	k, account := onAWS(t)
	k.Ends("init", 0)
	run := k.Cli("run")
	k.Insert("k", "1")
	k.AwaitValues("1")

	account.rotate()
	world.Await(t, "open connections to Kafka to log in again", func() error {
		k.Postgres().WALEnd() // a checkpoint follows
		return account.hasSeen("kafka")
	})

	account.write("")
	k.Exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()")
	awaitOneOf(run, "no AWS credentials")
	account.rotate()
	k.Insert("k", "2")
	k.AwaitValues("1 2")
	if err := account.hasSeen("sql", "replication", "kafka"); err != nil {
		t.Error(err)
	}
	run.Terminate()
	k.MustNotSay(run.Stderr(), world.SecretPassword, world.SecretKey, "X-Amz-", "auth=Bearer")
}

func TestIAMLoginsThatFail(t *testing.T) {
	world.Parallel(t)
	k, account := onAWS(t)
	k.Ends("init", 0)
	iam, relay := k.Database, k.DSN
	for _, test := range []struct{ name, credentials, postgres, kafka string }{
		{"a wrong key", "[default]\naws_access_key_id = KEY1\naws_secret_access_key = " + world.WrongPassword, "rds.iam_auth_for_replication", "kafka-cluster:Connect"},
		{"no key", "", "set AWS_PROFILE", "set AWS_PROFILE"},
		{"a program that prints no JSON", "[default]\ncredential_process = echo " + world.SecretPassword, "credential_process", "credential_process"},
	} {
		account.write(test.credentials)
		for _, line := range []string{"run", "init", "doctor"} {
			k.DSN, k.Database = relay, iam
			k.MustNotSay(k.Ends(line, 1, test.postgres), world.WrongPassword)
			k.DSN, k.Database = "", ""
			k.MustNotSay(k.Ends(line, 1, test.kafka), world.WrongPassword)
		}
	}
}

func TestInitPreparesARoleForIAM(t *testing.T) {
	world.Parallel(t)
	k, _ := onAWS(t)
	role := k.Prefix + "_role"
	k.Exec("CREATE ROLE rds_iam")
	t.Cleanup(func() {
		k.Postgres().DropSlot(k.Prefix)
		k.Postgres().DropRole(role)
		k.Postgres().DropRole("rds_iam")
	})
	k.DSN = strings.Replace(k.DSN, "postgres@", role+"@", 1)
	k.Env = append(k.Env, "PGPASSWORD="+world.SecretPassword)
	k.Ends("init --print", 0, `GRANT rds_iam TO "`+role+`";`)
	k.Ends("init --admin-dsn "+k.Admin, 0, "membership in rds_iam")
	if got := k.Query("SELECT concat(pg_has_role(oid, 'rds_iam', 'MEMBER'), rolpassword) FROM pg_authid WHERE rolname = $1", role); got != "t" {
		t.Errorf("membership and password of the role: got %q, want t and no password", got)
	}
	k.Insert("k", "1")
	k.CatchUp()
	k.AwaitValues("1")
}
