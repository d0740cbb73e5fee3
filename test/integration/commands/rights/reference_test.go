package rights_test

import (
	"fmt"
	"testing"

	"github.com/walferry/walferry/internal/testkit/reference"
)

// needs are the least permissions of each command. TestEachCommandWorksWithItsRights grants exactly these.
var needs = []struct{ command, postgres, events, checkpoints, deadLetters, transactions string }{
	{"run", "REPLICATION", "WRITE, CONFIGS", "READ, WRITE, CONFIGS", "READ, WRITE, CONFIGS", "WRITE"},
	{"doctor", "REPLICATION", "WRITE, CONFIGS", "READ, WRITE, CONFIGS", "READ, WRITE, CONFIGS", "WRITE"},
	{"init", "REPLICATION", "-", "READ, WRITE, CONFIGS", "-", "WRITE"},
	{"status", "LOGIN", "-", "READ", "READ", "-"},
	{"find", "SELECT", "READ, CONFIGS", "READ", "READ", "-"},
	{"tail", "-", "READ", "-", "-", "-"},
	{"checkpoint show", "-", "-", "READ", "-", "-"},
	{"checkpoint save", "-", "-", "READ, WRITE", "-", "-"},
	{"reload", "LOGIN", "-", "READ, WRITE", "-", "-"},
	{"pause", "LOGIN", "-", "READ, WRITE", "-", "-"},
	{"resume", "LOGIN", "-", "READ, WRITE", "-", "-"},
	{"dlq show", "-", "-", "READ", "READ", "-"},
	{"dlq list", "-", "-", "-", "READ", "-"},
	{"dlq add", "-", "-", "READ, WRITE", "-", "-"},
	{"dlq retry", "LOGIN", "WRITE, CONFIGS", "READ, WRITE, CONFIGS", "READ, WRITE, CONFIGS", "WRITE"},
	{"dlq discard", "LOGIN", "-", "READ, WRITE, CONFIGS", "READ, WRITE, CONFIGS", "WRITE"},
	{"replay", "REPLICATION", "WRITE, CONFIGS", "READ, WRITE", "READ", "-"},
	{"replay --from-table", "SELECT", "WRITE, CONFIGS", "READ", "READ", "-"},
	{"recover", "REPLICATION, SELECT", "READ, WRITE, CONFIGS", "READ, WRITE, CONFIGS", "READ", "WRITE"},
	{"reconcile", "SELECT", "READ, CONFIGS", "READ", "READ", "-"},
	{"repair", "SELECT", "READ, WRITE, CONFIGS", "READ, WRITE", "READ", "-"},
	{"reconcile --repair", "SELECT", "READ, WRITE, CONFIGS", "READ, WRITE", "READ", "-"},
	{"settle", "REPLICATION, SELECT", "DESCRIBE", "READ, WRITE", "READ", "-"},
	{"prune", "REPLICATION, SELECT, DELETE", "DESCRIBE, CONFIGS", "READ", "READ", "-"},
	{"dlq purge", "-", "-", "READ", "READ, WRITE, DELETE", "-"},
	{"drop", "REPLICATION, OWNER", "-", "READ, WRITE, CONFIGS", "-", "WRITE"},
}

const introduction = "# Permissions\n\n" +
	"These are the least permissions of each command, with a slot and Kafka. Each command is tested with exactly these.\n" +
	"[JetStream](../guides/nats.md#permissions), [RabbitMQ](../guides/rabbitmq.md#permissions), [polling](../guides/polling.md#track-progress) and\n" +
	"[state in Postgres](../guides/state.md) have their own. Those for [Amazon SQS and SNS](#amazon-sqs-and-sns) are below.\n\n" +
	"In Postgres, every role needs LOGIN. SELECT and DELETE are on the outbox tables, and OWNER is the owner of the publication.\n" +
	"In [Kafka](../guides/kafka.md#permissions), CONFIGS stands for DESCRIBE_CONFIGS.\n\n" +
	"| Command | Postgres | Event topics | Checkpoints | Dead letters | Transactional IDs |\n|---|---|---|---|---|---|\n"

const additions = "\n## Further cases\n\n" +
	"- Add CREATE for topics that do not exist yet. A replay writes to topics with the prefix `replay.`.\n" +
	"- A command that makes a dead letter needs WRITE on the dead letters.\n" +
	"- `init` creates the role, the tables and the publication only as an administrator. `prune` must own a partitioned table, and `drop` must own\n" +
	"  what it drops. These commands accept `--admin-dsn`.\n" +
	"- `run` also needs SELECT for the audit and for claim checks, and the permissions of `prune` for `keep`.\n" +
	"- `run --recover`, `init --backfill` and `dlq skip` need the permissions of `recover`.\n" +
	"- For a dead letter without a payload, `dlq add` and `dlq retry` also need LOGIN, and SELECT on the outbox table.\n" +
	"- `audit` needs the permissions of `settle`, and with `--repair` also those of `reconcile --repair`.\n" +
	"- With the audit, `repair` needs REPLICATION to learn which periods are verified. Otherwise it may repeat their rows.\n" +
	"- To register as a reader of its tables, the role needs INSERT, UPDATE and DELETE on `walferry_readers.tables`. `init` grants that.\n" +
	"- `prune`, `keep` and `drop` purge closed dead letters only if they have the permissions of `dlq purge`.\n" +
	"- With the audit, `prune` should have WRITE on the checkpoints. Otherwise the periods in which it deletes rows become unknown.\n" +
	"- `config validate`, `route` and `healthcheck` need no permissions.\n\n" +
	"A command with `--dry-run` fails if the real run would lack a permission, and names what it cannot check. `repair` only warns, unless it has to restore the deployment.\n"

const ofSQS = "\n## Amazon SQS and SNS\n\n" +
	"This IAM policy follows AWS's documentation, and has not been tested on AWS. Commands that publish need `sqs:SendMessage` or `sns:Publish`, which cover batches.\n" +
	"The other actions let walferry read the [size limit](destinations.md#errors), and `doctor` the settings. The last statement is only for your own KMS key.\n" +
	"A queue or topic in another account must also allow these actions in its own policy, and cannot use the key `alias/aws/sqs` or `alias/aws/sns`.\n\n" +
	"```json" + `
{
  "Version": "2012-10-17",
  "Statement": [
    {
      "Effect": "Allow",
      "Action": ["sqs:SendMessage", "sqs:GetQueueAttributes"],
      "Resource": "arn:aws:sqs:REGION:ACCOUNT:QUEUE"
    },
    {
      "Effect": "Allow",
      "Action": ["sns:Publish", "sns:GetTopicAttributes", "sns:ListSubscriptionsByTopic"],
      "Resource": "arn:aws:sns:REGION:ACCOUNT:TOPIC"
    },
    {
      "Effect": "Allow",
      "Action": ["kms:GenerateDataKey", "kms:Decrypt"],
      "Resource": "arn:aws:kms:REGION:ACCOUNT:key/KEY_ID"
    }
  ]
}
` + "```\n"

func TestReference(t *testing.T) {
	table := ""
	for _, n := range needs {
		table += fmt.Sprintf("| `%s` | %s | %s | %s | %s | %s |\n", n.command, n.postgres, n.events, n.checkpoints, n.deadLetters, n.transactions)
	}
	reference.Check(t, "permissions.md", "Edit test/integration/commands/rights/reference_test.go instead.", introduction+table+additions+ofSQS)
}
