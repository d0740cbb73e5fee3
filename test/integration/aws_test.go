package integration

import (
	"fmt"
	"strings"
	"testing"
)

// onAWS returns a world whose Postgres and Kafka both want a login by IAM.
func onAWS(t *testing.T) (*standIn, *awsAccount) {
	k, account, ca := newStandIn(t, 1), newAWSAccount(t), newAuthority(t, "rds")
	account.msk(k)
	k.dsn = fmt.Sprintf("postgres://postgres@%s/%s?sslmode=verify-full&sslrootcert=%s", account.rds(k.admin, ca), k.prefix, ca.file())
	k.database, k.kafka = "aws_iam: true, aws_region: "+awsRegion, "sasl: {mechanism: AWS_MSK_IAM, aws_region: "+awsRegion+"}"
	k.env = account.env()
	return k, account
}

func TestEveryCommandLogsInByIAM(t *testing.T) {
	k, account := onAWS(t)
	k.database += ", retain: {max_bytes: 1GiB}"
	t.Cleanup(func() { k.dropSlot(k.prefix + "_retain") })
	k.ends("init", 0)
	k.ends("checkpoint save start", 0)
	k.insert("k", "1")
	k.catchUp()
	if err := account.hasSeen("sql", "replication", "kafka"); err != nil {
		t.Error(err)
	}
	k.ends("doctor", 0)
	k.ends("status", 0)
	k.ends("replay --from start", 0, "1 to replay.")
	k.ends("dlq list", 0)
	k.insert("k", "2")
	k.dropSlot(k.prefix)
	k.ends("recover", 0)
	k.awaitValues("1 2")
	run := k.cli("run")
	k.ends("reconcile", 0)
	k.ends("prune --keep 1h", 0)
	run.terminate()
	k.ends("drop --yes", 0)
}

func TestIAMKeysAreRotatedWhileItRuns(t *testing.T) {
	k, account := onAWS(t)
	k.ends("init", 0)
	run := k.cli("run")
	k.insert("k", "1")
	k.awaitValues("1")

	account.rotate()
	await(t, "open connections to Kafka to log in again", func() error {
		k.walEnd() // a checkpoint follows
		return account.hasSeen("kafka")
	})

	account.write("")
	k.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()")
	run.awaitOneOf("no AWS credentials")
	account.rotate()
	k.insert("k", "2")
	k.awaitValues("1 2")
	if err := account.hasSeen("sql", "replication", "kafka"); err != nil {
		t.Error(err)
	}
	run.terminate()
	k.mustNotSay(run.stderr.String(), secretPassword, secretKey, "X-Amz-", "auth=Bearer")
}

func TestIAMLoginsThatFail(t *testing.T) {
	k, account := onAWS(t)
	k.ends("init", 0)
	iam, relay := k.database, k.dsn
	for _, test := range []struct{ name, credentials, postgres, kafka string }{
		{"a wrong key", "[default]\naws_access_key_id = KEY1\naws_secret_access_key = " + wrongPassword, "rds.iam_auth_for_replication", "kafka-cluster:Connect"},
		{"no key", "", "set AWS_PROFILE", "set AWS_PROFILE"},
		{"a program that prints no JSON", "[default]\ncredential_process = echo " + secretPassword, "credential_process", "credential_process"},
	} {
		account.write(test.credentials)
		for _, line := range []string{"run", "init", "doctor"} {
			k.dsn, k.database = relay, iam
			k.mustNotSay(k.ends(line, 1, test.postgres), wrongPassword)
			k.dsn, k.database = "", ""
			k.mustNotSay(k.ends(line, 1, test.kafka), wrongPassword)
		}
	}
}

func TestInitPreparesARoleForIAM(t *testing.T) {
	k, _ := onAWS(t)
	role := k.prefix + "_role"
	k.exec("CREATE ROLE rds_iam")
	t.Cleanup(func() {
		k.dropSlot(k.prefix)
		k.dropRole(role)
		k.dropRole("rds_iam")
	})
	k.dsn = strings.Replace(k.dsn, "postgres@", role+"@", 1)
	k.env = append(k.env, "PGPASSWORD="+secretPassword)
	k.ends("init --print", 0, `GRANT rds_iam TO "`+role+`";`)
	k.ends("init --admin-dsn "+k.admin, 0, "log in by IAM")
	if got := k.query("SELECT concat(pg_has_role(oid, 'rds_iam', 'MEMBER'), rolpassword) FROM pg_authid WHERE rolname = $1", role); got != "t" {
		t.Errorf("membership and password of the role: got %q, want t and no password", got)
	}
	k.insert("k", "1")
	k.catchUp()
	k.awaitValues("1")
}
