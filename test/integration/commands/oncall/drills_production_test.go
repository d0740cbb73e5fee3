//go:build prometheus

package oncall

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// production is the set-up of docs/guides/production.md.
type production struct {
	*drill
	postgres     *pair
	kafka        *servers.Broker
	passwordFile string // of both logins
	instances    []*site.Process
}

// maintenance does the planned work on such a set-up, while services write.
func maintenance(t *testing.T, m *servers.Monitor) {
	p := newProduction(t, m)
	primaryFirst := addressOf(p.pg) + "," + addressOf(p.postgres.standby)
	services := &site.Site{T: t, DSN: strings.Replace(p.DSN, addressOf(p.pg), primaryFirst, 1) + "&target_session_attrs=primary"}
	load := services.Load(site.InsertOutbox, 40)
	p.instances = p.start()
	p.awaitSafety()

	p.rotatePasswords()
	p.restartEachProcess()
	p.staysCalm()

	for range 2 {
		p.postgres.switchOver()
		p.AwaitQuery("1", retentionExists)
		p.awaitSeries(`ALERTS{alertname="WalferryFailoverUnsafe",server="` + addressOf(p.postgres.standby) + `",job=%q}`)
		p.postgres.dropLeftovers()
		p.postgres.synchronize()
		p.awaitSafety()
	}
	p.staysCalm()

	load.Prove(p.payloads)
	p.allow(kadm.NewACLs().Topics("outbox.event."), kadm.OpRead)
	p.AwaitDo(0, "reconcile")
	fired, err := m.Query(t.Context(), fmt.Sprintf(`last_over_time(ALERTS{alertstate="firing",job=%q}[1h])`, p.job))
	if err != nil || len(fired) > 0 {
		t.Errorf("got the alerts %v and the error %v, want none", fired, err)
	}
}

func newProduction(t *testing.T, m *servers.Monitor) *production {
	pg := primaryOf(t, "18")
	s := &scene{Site: site.On(t, pg), pg: pg}
	p := &production{drill: &drill{scene: s, monitor: m, job: "walferry-production"}, passwordFile: certs.SecretFile(t, secret)}
	ca := certs.NewAuthority("production")
	certificate := ca.Server()
	p.Check(pg.SetTLS(t.Context(), certificate.Cert, certificate.Key, ""))
	p.requirePasswords("hostssl")
	p.startKafka(certificate)

	dsn := strings.Replace(p.DSNOf("walferry"), "sslmode=disable", "sslmode=verify-full&sslrootcert="+ca.File(t), 1)
	p.Do(0, "config new --name shop --dsn "+dsn+" --brokers "+p.kafka.ListenerAddr("LOGIN"))
	p.edit("slot: ", "password_file: "+p.passwordFile+"\n    keep: 7d\n    slot: "+p.Name+" # ")
	p.edit("kafka:\n", fmt.Sprintf("kafka:\n  tls: {enabled: true, ca_file: %s}\n  sasl: {mechanism: SCRAM-SHA-512, username: walferry, password_file: %s}\n",
		ca.File(t), p.passwordFile))
	p.edit("127.0.0.1:9400", "${SITE_ADMIN}")
	p.Do(0, "init --admin-dsn "+p.DSN)
	p.postgres = withStandby(s)
	return p
}

// startKafka grants the ACLs of docs/guides/kafka.md.
func (p *production) startKafka(certificate certs.KeyPair) {
	var err error
	p.kafka, err = servers.Kafka(p.T.Context(), servers.ProductionKafka(certificate.Cert, certificate.Key, secret))
	p.Check(err)
	p.T.Cleanup(func() { _ = p.kafka.Close() })
	p.allow(kadm.NewACLs().Topics("outbox.event."), kadm.OpWrite, kadm.OpDescribeConfigs, kadm.OpCreate)
	p.allow(kadm.NewACLs().Topics("walferry.checkpoints", "walferry.dead-letters"), kadm.OpRead, kadm.OpWrite, kadm.OpDescribeConfigs, kadm.OpCreate)
	p.allow(kadm.NewACLs().TransactionalIDs("walferry"), kadm.OpWrite)
}

func (p *production) allow(acls *kadm.ACLBuilder, operations ...kadm.ACLOperation) {
	acls.ResourcePatternType(kadm.ACLPatternPrefixed).Operations(operations...).Allow("User:walferry").AllowHosts()
	_, err := world.AdminOf(p.T, p.kafka).CreateACLs(p.T.Context(), acls)
	p.Check(err)
}

// rotatePasswords updates the file only after the standby was refused.
func (p *production) rotatePasswords() {
	const password = "second-" + secret
	p.Exec("ALTER ROLE walferry PASSWORD '" + password + "'")
	altered, err := world.AdminOf(p.T, p.kafka).AlterUserSCRAMs(p.T.Context(), nil, []kadm.UpsertSCRAM{
		{User: "walferry", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: password},
	})
	p.Check(errors.Join(err, altered.Error()))
	p.instances[1].AwaitState("waiting", "28P01")
	world.ReplacePassword(p.T, p.passwordFile, password)
	p.awaitRoles()
}

func (p *production) restartEachProcess() {
	for _, pg := range []*servers.PG{p.postgres.standby, p.pg} {
		p.Check(pg.Stop("fast"))
		<-time.After(15 * time.Second) // the outage
		p.Check(pg.Start(p.T.Context()))
		p.awaitRoles()
	}
	p.Check(p.kafka.Stop())
	p.Check(p.kafka.Start(p.T.Context()))
	p.awaitRoles()
	for i, former := range p.instances {
		former.Stop()
		p.Env = []string{"SITE_ADMIN=" + former.Admin}
		p.instances[i] = p.Run()
		p.instances[i].Admin = former.Admin
		p.awaitRoles()
	}
}

// awaitRoles waits until one instance has published all events, and the other stands by.
func (p *production) awaitRoles() {
	p.T.Helper()
	p.CaughtUp()
	site.Await(p.T, "a leader and a standby", func() error {
		var roles []string
		for _, instance := range p.instances {
			if s := statusOf(instance); s.Ready {
				roles = append(roles, s.Role)
			}
		}
		if !slices.Contains(roles, "leader") || !slices.Contains(roles, "standby") {
			return fmt.Errorf("got %v", roles)
		}
		return nil
	})
}

// awaitSeries waits until a query has a result. It gets the job for its %q.
func (p *production) awaitSeries(query string) {
	p.T.Helper()
	site.Await(p.T, query, func() error {
		found, err := p.monitor.Query(p.T.Context(), fmt.Sprintf(query, p.job))
		if err == nil && len(found) == 0 {
			return errors.New("it has no result")
		}
		return err
	})
}

// awaitSafety waits until the standby server may be promoted.
func (p *production) awaitSafety() {
	p.T.Helper()
	p.awaitRoles()
	p.awaitSeries(`walferry_failover_unsafe{server="` + addressOf(p.postgres.standby) + `",job=%q} == 0`)
	p.Do(0, "doctor")
}

// staysCalm fails if there is an alert, a warning of walferry, or an error of Postgres.
func (p *production) staysCalm() {
	p.T.Helper()
	expectNoError := p.watchLogs(p.pg, p.postgres.standby)
	seen := len(p.Said())
	p.staysHealthy(*healthyFor/5, p.instances)
	expectNoError()
	for _, line := range regexp.MustCompile(`.*"level":"(warn|error)".*`).FindAllString(p.Said()[seen:], 5) {
		p.T.Errorf("walferry has logged: %s", line)
	}
}

// payloads returns those of the load.
func (p *production) payloads() (all [][]byte) {
	brokers.ReadKafka(p.T, []string{p.kafka.Addr()}, brokers.Topic("outbox.event.order"), func(r *kgo.Record) {
		if !strings.Contains(string(r.Value), secret) {
			all = append(all, r.Value)
		}
	})
	return all
}
