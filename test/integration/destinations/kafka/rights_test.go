package kafka

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/testkit/site"
)

// allowOnly leaves the user one operation on a resource, until restore is called.
func (n tenant) allowOnly(resource *kadm.ACLBuilder, operation kadm.ACLOperation) (restore func()) {
	acl := resource.ResourcePatternType(kadm.ACLPatternLiteral).Operations(operation).Allow("User:team").AllowHosts()
	_, err := n.admin.CreateACLs(n.T.Context(), acl)
	n.Check(err)
	site.Await(n.T, "the ACL", func() error {
		found, err := n.admin.DescribeACLs(n.T.Context(), acl)
		if err == nil && len(found[0].Described) == 0 {
			return fmt.Errorf("got %v", found)
		}
		return err
	})
	return func() {
		_, err := n.admin.DeleteACLs(n.T.Context(), acl)
		n.Check(err)
	}
}

func (n tenant) checkpointTopic() *kadm.ACLBuilder { return kadm.NewACLs().Topics(n.Name + "-state") }

func (n tenant) transactionalID() *kadm.ACLBuilder {
	listed, err := n.admin.ListTransactions(n.T.Context(), nil, nil)
	n.Check(err)
	ours := slices.DeleteFunc(listed.TransactionalIDs(), func(id string) bool { return !strings.HasSuffix(id, n.Name) })
	if len(ours) != 1 {
		n.T.Fatalf("got the IDs %q, want one of %s", listed.TransactionalIDs(), n.Name)
	}
	return kadm.NewACLs().TransactionalIDs(ours...)
}

// working returns a bridge that has published event 1.
func (n tenant) working(args ...string) *site.Process {
	p := n.Run(args...)
	n.insert(1, 1, "''")
	n.CaughtUp()
	return p
}

func TestARefusedRightOnTheStateIsRetried(t *testing.T) {
	t.Parallel()
	for name, resource := range map[string]func(tenant) *kadm.ACLBuilder{"TOPIC": tenant.checkpointTopic, "TRANSACTIONAL_ID": tenant.transactionalID} {
		t.Run(name, func(t *testing.T) {
			eachDelivery(t, func(t *testing.T, n tenant) {
				refusal := name + "_AUTHORIZATION_FAILED"
				p := n.working()
				restore := n.allowOnly(resource(n), kadm.OpCreate)
				n.insert(2, 2, "''")
				p.AwaitState("waiting", "verdict:stalled", "side:broker", refusal, "walferry keeps trying")
				n.AwaitDo(1, "status", "stalled", refusal)
				restore()
				n.CaughtUp()
				if got := slices.Compact(n.values()); len(got) != 2 {
					t.Errorf("got %q, want both events", got)
				}
				p.Stop()

				p = n.working("--until-lsn", "FF/0")
				n.allowOnly(resource(n), kadm.OpCreate)
				n.insert(3, 3, "''")
				p.Exit(1, refusal)
				n.Run().Exit(1, refusal) // this one has never worked
			})
		})
	}
}

func TestARefusedEventHalts(t *testing.T) {
	eachDelivery(t, func(_ *testing.T, n tenant) {
		p := n.working()
		n.allowOnly(kadm.NewACLs().Topics(n.topic), kadm.OpDescribe)
		n.insert(2, 2, "''")
		p.AwaitState("failed", "TOPIC_AUTHORIZATION_FAILED", n.topic)
	})
}

func TestEventsNeedOnlyWrite(t *testing.T) {
	eachDelivery(t, func(_ *testing.T, n tenant) {
		n.limitTopic()
		n.allowOnly(kadm.NewACLs().Topics(n.topic), kadm.OpWrite)
		n.insert(1, 10, "''")
		n.runToEnd().Exit(0)
		n.expectInOrder(10)
	})
}

func TestADryRunOfRepairNeedsOnlyRead(t *testing.T) {
	eachDelivery(t, func(_ *testing.T, n tenant) {
		n.Configure(fmt.Sprintf(`
databases: [{name: $NAME, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox, topic: '$NAME.{aggregatetype}'}]}]
kafka: {brokers: '%s', dead_letter_topic: $NAME-dead}
checkpoint: {topic: $NAME-state, interval: 100ms}`, n.addr)) // the bridge is anonymous, and keeps its rights
		topics := func() *kadm.ACLBuilder { return kadm.NewACLs().Topics(n.topic, n.Name+"-state") }
		all := topics().ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpAll).Allow("User:ANONYMOUS").AllowHosts()
		_, err := n.admin.CreateACLs(n.T.Context(), all)
		n.Check(err)
		n.allowOnly(topics(), kadm.OpRead)
		n.working()
		n.configure("")
		n.Do(0, "repair --dry-run --json", `"dry_run": true`, "warning: a real repair may fail", "grant the client WRITE")
	})
}
