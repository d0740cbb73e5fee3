package connection

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// emitSecret writes an event and returns its id.
func emitSecret(w *world.World, aggregateType string) string {
	w.T.Helper()
	return w.Query(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		VALUES ($1, $2, 'T', to_jsonb($3::text)) RETURNING id::text`, aggregateType, world.SecretKey, world.SecretPayload)
}

// deliversIn makes sure that a bridge publishes an event of the aggregate type, and all that
// is still due. plain are brokers that a test can read from.
func deliversIn(w *world.World, aggregateType string, plain []string) {
	w.T.Helper()
	id := emitSecret(w, aggregateType)
	r := w.RunVerbosely(w.Postgres().WALEnd())
	if err := r.Wait(); err != nil {
		w.T.Fatal(err)
	}
	r.KeepsSecrets()
	w.Cfg.Kafka.Brokers = plain
	for _, record := range w.Records() {
		if world.Header(record, "id") == id && string(record.Key) == world.SecretKey && record.Topic == w.Prefix+"."+aggregateType {
			return
		}
	}
	w.T.Errorf("event %s is not in Kafka", id)
}

// waitsIn makes sure that a bridge tries again and says why.
func waitsIn(w *world.World, parts ...string) {
	w.T.Helper()
	r := w.RunVerbosely("")
	r.AwaitState(monitor.Waiting)
	s := r.Bridge.Status()
	if s.Ready {
		w.T.Error("it is ready")
	}
	for _, part := range parts {
		if !strings.Contains(s.Reason, part) {
			w.T.Errorf("the reason does not say %q: %s", part, s.Reason)
		}
	}
	r.Drain()
	r.KeepsSecrets()
}

// verdict is what must come of a configuration.
type verdict func(w *world.World)

func refused(parts ...string) verdict {
	return func(w *world.World) { w.T.Helper(); w.Refused(parts...) }
}

func waits(parts ...string) verdict {
	return func(w *world.World) { w.T.Helper(); waitsIn(w, parts...) }
}

func delivers(plain ...string) verdict {
	return func(w *world.World) { w.T.Helper(); deliversIn(w, "order", plain) }
}

// tlsOn has the server speak TLS with a certificate, and take those of clients that the
// authority has signed.
func tlsOn(t *testing.T, pg *servers.PG, server certs.KeyPair, clients *certs.Authority) {
	t.Helper()
	if err := pg.SetTLS(t.Context(), server.Cert, server.Key, clients.Pem); err != nil {
		t.Fatal(err)
	}
}

func TestPostgresOverTLS(t *testing.T) {
	world.Parallel(t)
	pg, worldOf := world.SecurePostgres(t)
	ca, other, namesake := certs.NewAuthority("ca"), certs.NewAuthority("another ca"), certs.NewAuthority("ca")
	certified := func(p certs.KeyPair) string {
		cert, key := p.Files(t)
		return "&sslcert=" + cert + "&sslkey=" + key
	}
	dsn := func(role, parameters string) config.Secret {
		return config.Secret(fmt.Sprintf("postgres://%s@127.0.0.1:%d/%s?%s", role, pg.Port(), worldOf.Prefix, parameters))
	}
	full, onlyCA := "sslmode=verify-full&sslrootcert="+ca.File(t), "sslmode=verify-ca&sslrootcert="+ca.File(t)
	works := delivers(world.SharedKafka()...)

	t.Run("a server without TLS", func(t *testing.T) {
		w := worldOf.In(t)
		w.Cfg.Databases[0].DSN = dsn("encrypted", "sslmode=require")
		w.Refused("refused TLS", "compare sslmode")
	})
	for _, test := range []struct {
		name   string
		server certs.KeyPair
		dsn    config.Secret
		want   verdict
	}{
		{"verify-full", ca.Server(), dsn("encrypted", full), works},
		{"verify-full with another CA", ca.Server(), dsn("encrypted", "sslmode=verify-full&sslrootcert="+other.File(t)), refused(world.CheckCertificate)},
		{"verify-full of a server elsewhere", ca.Elsewhere(), dsn("encrypted", full), refused(world.CheckCertificate, "127.0.0.1")},
		{"verify-full of an expired certificate", ca.Expired(), dsn("encrypted", full), refused(world.CheckCertificate, "expired")},
		{"verify-ca of a server elsewhere", ca.Elsewhere(), dsn("encrypted", onlyCA), works},
		{"verify-ca with another CA", ca.Server(), dsn("encrypted", "sslmode=verify-ca&sslrootcert="+other.File(t)), refused(world.CheckCertificate)},
		{"verify-ca of an expired certificate", ca.Expired(), dsn("encrypted", onlyCA), refused(world.CheckCertificate, "expired")},
		{"no TLS where pg_hba.conf wants it", ca.Server(), dsn("encrypted", "sslmode=disable"), refused("28000", world.CheckLogin)},
		{"a client certificate", ca.Server(), dsn("certified", full+certified(ca.Client("certified"))), works},
		{"no client certificate", ca.Server(), dsn("certified", full), refused("28000", world.CheckLogin)},
		// The client keeps back what none of the server's authorities has signed, by its name.
		{"a client certificate of another CA", ca.Server(), dsn("certified", full+certified(other.Client("certified"))), refused("28000", world.CheckLogin)},
		{"a client certificate of the CA's namesake", ca.Server(), dsn("certified", full+certified(namesake.Client("certified"))), refused(world.ClientRefused)},
		{"somebody else's client certificate", ca.Server(), dsn("certified", full+certified(ca.Client("somebody"))), refused("28000", world.CheckLogin)},
	} {
		t.Run(test.name, func(t *testing.T) {
			tlsOn(t, pg, test.server, ca)
			w := worldOf.In(t)
			w.Cfg.Databases[0].DSN = test.dsn
			test.want(w)
		})
	}
	t.Run("each host of the DSN gets the client certificate", func(t *testing.T) {
		tlsOn(t, pg, ca.Server(), ca)
		db := worldOf.Cfg.Databases[0]
		db.DSN = dsn("certified", full+certified(ca.Client("certified")))
		all, err := db.ConnConfig()
		if err != nil {
			t.Fatal(err)
		}
		conn, err := pgx.ConnectConfig(t.Context(), config.EachHost(all)[0])
		if err != nil {
			t.Fatal(err)
		}
		conn.Close(t.Context())
	})
	t.Run("both connections are encrypted", func(t *testing.T) {
		tlsOn(t, pg, ca.Server(), ca)
		w := worldOf.In(t)
		w.Cfg.Databases[0].DSN = dsn("encrypted", full)
		r := w.RunVerbosely("")
		r.AwaitState(monitor.Streaming)
		// One that is closed may still be on its way out.
		got := w.Query(`SELECT string_agg(DISTINCT backend_type || ' ' || ssl, ', ')
			FROM pg_stat_activity JOIN pg_stat_ssl USING (pid) WHERE usename = 'encrypted'`)
		if want := "client backend true, walsender true"; got != want {
			t.Errorf("connections: %s, want %s", got, want)
		}
		r.Drain()
	})
}

func TestPasswordsOfPostgres(t *testing.T) {
	world.Parallel(t)
	pg, worldOf := world.SecurePostgres(t)
	works := delivers(world.SharedKafka()...)
	url := func(user, password string) string {
		return fmt.Sprintf("dsn: postgres://%s:%s@127.0.0.1:%d/%s", user, password, pg.Port(), worldOf.Prefix)
	}
	file := func(content string) string { return "\n    password_file: " + certs.SecretFile(t, content) }
	for _, test := range []struct {
		name string
		yaml string
		want verdict
	}{
		{"in the DSN", url("known", world.SecretPassword), works},
		{"from the environment", url("known", "${PGSECRET}"), works},
		{"in a file", url("known", world.WrongPassword) + file(world.SecretPassword+"\n"), works},
		{"wrong", url("known", world.WrongPassword), refused("28P01", world.CheckLogin)},
		{"wrong in a file", url("known", world.SecretPassword) + file(world.WrongPassword), refused("28P01", world.CheckLogin)},
		{"empty", url("known", ""), refused("28P01", world.CheckLogin)},
		{"of a role without REPLICATION", url("powerless", world.SecretPassword), refused("42501", "the role needs LOGIN and REPLICATION")},
		{"for no database", url("known", world.SecretPassword) + "_nowhere", refused("3D000", "does not exist")},
	} {
		t.Run(test.name, func(t *testing.T) {
			cfg, err := config.Parse("test.yaml", []byte("databases:\n  - name: shop\n    slot: x\n    publication: x\n    "+test.yaml+
				"\nkafka: {brokers: ['127.0.0.1:1']}\n"), func(name string) (string, bool) { return world.SecretPassword, name == "PGSECRET" })
			if err != nil {
				t.Fatal(err)
			}
			w := worldOf.In(t)
			db := &w.Cfg.Databases[0]
			db.DSN, db.PasswordFile = cfg.Databases[0].DSN, cfg.Databases[0].PasswordFile
			test.want(w)
			// What init says of the same configuration, if it minds.
			said := fmt.Sprint(setup.Run(t.Context(), w.Open(), func(string) {}))
			if strings.Contains(said, world.SecretPassword) || strings.Contains(said, world.WrongPassword) {
				t.Errorf("init shows a password: %s", said)
			}
		})
	}
	t.Run("changed while it runs", func(t *testing.T) {
		testChangedPasswordOfPostgres(t, worldOf, fmt.Sprintf("postgres://known@127.0.0.1:%d/%s", pg.Port(), worldOf.Prefix))
	})
}

func TestKafkaSecurity(t *testing.T) {
	ca := certs.NewAuthority("ca")
	broker := world.SecureKafka(t, ca)
	t.Run("TLS", func(t *testing.T) { testKafkaOverTLS(t, broker, ca) })
	t.Run("SASL", func(t *testing.T) { testKafkaWithSASL(t, broker, ca) })
	t.Run("OAUTHBEARER", func(t *testing.T) { testKafkaWithTokens(t, broker, ca) })
	t.Run("ACLs", func(t *testing.T) { testKafkaWithACLs(t, broker) })
	t.Run("ACLs of checkpoints", func(t *testing.T) { testCheckpointsWithACLs(t, broker) })
	t.Run("ACLs of reconcile", func(t *testing.T) { testReconcileWithACLs(t, broker) })
}

func testKafkaOverTLS(t *testing.T, broker *servers.Broker, ca *certs.Authority) {
	worldOf, other, works := world.New(t, world.Newest(t), world.On(broker.Addr())), certs.NewAuthority("another ca"), delivers(broker.Addr())
	trust := func(a *certs.Authority, more string) string {
		return fmt.Sprintf("tls: {enabled: true, ca_file: %q%s}", a.File(t), more)
	}
	certified := func(p certs.KeyPair) string {
		cert, key := p.Files(t)
		return trust(ca, fmt.Sprintf(", cert_file: %q, key_file: %q", cert, key))
	}
	for _, test := range []struct {
		name     string
		listener string
		tls      string
		want     verdict
	}{
		{"a CA", "TLS", trust(ca, ""), works},
		{"another CA", "TLS", trust(other, ""), refused(world.CheckCertificate)},
		{"a broker elsewhere", "ELSEWHERE", trust(ca, ""), refused(world.CheckCertificate, "127.0.0.1")},
		{"a broker elsewhere by its name", "ELSEWHERE", trust(ca, ", server_name: elsewhere.example"), works},
		{"an expired certificate", "EXPIRED", trust(ca, ""), refused(world.CheckCertificate, "expired")},
		{"a client certificate", "MUTUAL", certified(ca.Client("walferry")), works},
		{"no client certificate", "MUTUAL", trust(ca, ""), refused(world.ClientRefused)},
		{"a client certificate of another CA", "MUTUAL", certified(other.Client("walferry")), refused(world.ClientRefused)},
		{"no TLS where the broker wants it", "TLS", "", refused("set kafka.tls.enabled")},
		// The broker hangs up, as one does that is about to restart.
		{"TLS where the broker has none", "SCRAM", trust(ca, ""), waits("is TLS misconfigured")},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := worldOf.In(t)
			w.Cfg.Kafka = world.KafkaConfig(t, broker.ListenerAddr(test.listener), test.tls)
			test.want(w)
		})
	}
}

func testKafkaWithSASL(t *testing.T, broker *servers.Broker, ca *certs.Authority) {
	worldOf, works := world.New(t, world.Newest(t), world.On(broker.Addr())), delivers(broker.Addr())
	tls := fmt.Sprintf("tls: {enabled: true, ca_file: %q}", ca.File(t))
	for _, test := range []struct {
		name     string
		listener string
		keys     []string
		want     verdict
	}{
		{"PLAIN", "LOGIN", []string{tls, world.SaslKeys("PLAIN", "admin", world.SecretPassword)}, works},
		{"SCRAM-SHA-256", "LOGIN", []string{tls, world.SaslKeys("SCRAM-SHA-256", "admin", world.SecretPassword)}, works},
		{"SCRAM-SHA-512", "LOGIN", []string{tls, world.SaslKeys("SCRAM-SHA-512", "admin", world.SecretPassword)}, works},
		{"a password in a file", "SCRAM", []string{fmt.Sprintf("sasl: {mechanism: SCRAM-SHA-512, username: admin, password_file: %q}", certs.SecretFile(t, world.SecretPassword))}, works},
		{"PLAIN with a wrong password", "LOGIN", []string{tls, world.SaslKeys("PLAIN", "admin", world.WrongPassword)}, refused(world.CheckSASL)},
		{"SCRAM-SHA-256 with a wrong password", "LOGIN", []string{tls, world.SaslKeys("SCRAM-SHA-256", "admin", world.WrongPassword)}, refused(world.CheckSASL)},
		{"SCRAM-SHA-512 with a wrong password", "SCRAM", []string{world.SaslKeys("SCRAM-SHA-512", "admin", world.WrongPassword)}, refused(world.CheckSASL)},
		{"an unknown user", "SCRAM", []string{world.SaslKeys("SCRAM-SHA-512", "nobody", world.SecretPassword)}, refused(world.CheckSASL)},
		{"a mechanism that the broker does not have", "SCRAM", []string{world.SaslKeys("PLAIN", "admin", world.SecretPassword)}, refused(world.CheckSASL)},
		{"SASL where the broker has none", "TLS", []string{tls, world.SaslKeys("PLAIN", "admin", world.SecretPassword)}, refused("remove kafka.sasl")},
		// The broker hangs up, as one does that is about to restart.
		{"no SASL where the broker wants it", "SCRAM", nil, waits("is SASL missing")},
		{"no SASL where the broker wants it, exactly once", "SCRAM", nil, func(w *world.World) {
			w.Cfg.Delivery = world.ExactlyOnce
			waitsIn(w, "is SASL missing")
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := worldOf.In(t)
			w.Cfg.Kafka = world.KafkaConfig(t, broker.ListenerAddr(test.listener), test.keys...)
			test.want(w)
		})
	}
}

// limited is a client that may do what grantLimited grants.
func limited(t *testing.T, broker *servers.Broker) config.Kafka {
	t.Helper()
	return world.KafkaConfig(t, broker.ListenerAddr("SCRAM"), world.SaslKeys("SCRAM-SHA-512", "limited", world.SecretPassword))
}

func grantLimited(t *testing.T, admin *kadm.Client, acls *kadm.ACLBuilder) {
	t.Helper()
	acls = acls.ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:limited").AllowHosts()
	created, err := admin.CreateACLs(t.Context(), acls)
	for _, r := range created {
		err = errors.Join(err, r.Err)
	}
	if err != nil {
		t.Fatal(err)
	}
	// The controller has answered; the broker, which decides, learns of it a moment later.
	world.Await(t, "grants", func() error {
		found, err := admin.DescribeACLs(t.Context(), acls)
		for _, r := range found {
			err = errors.Join(err, r.Err)
			if len(r.Described) == 0 {
				err = errors.Join(err, fmt.Errorf("%s is not granted yet", r.Operation))
			}
		}
		return err
	})
}

func testKafkaWithACLs(t *testing.T, broker *servers.Broker) {
	w := world.New(t, world.Newest(t), world.WithoutCheckpoints)
	w.Cfg.Kafka = limited(t, broker)
	admin := world.AdminOf(t, broker)
	grant := func(topic string, operations ...kadm.ACLOperation) {
		t.Helper()
		grantLimited(t, admin, kadm.NewACLs().Topics(w.Prefix+"."+topic).Operations(operations...))
	}
	create := func(topic string) {
		t.Helper()
		if _, err := admin.CreateTopic(t.Context(), 1, 1, nil, w.Prefix+"."+topic); err != nil {
			t.Fatal(err)
		}
	}
	deliver := func(topic string) { t.Helper(); deliversIn(w.In(t), topic, []string{broker.Addr()}) }

	// Nothing is granted: an idempotent producer needs WRITE on some topic.
	w.Refused("grant the client WRITE", "CLUSTER_AUTHORIZATION_FAILED")

	emitSecret(w, "order")
	grant("order", kadm.OpWrite, kadm.OpDescribe)
	w.Refused("create topic", w.Prefix+".order", "TOPIC_AUTHORIZATION_FAILED", "CREATE on the topic")
	grant("order", kadm.OpCreate)
	deliver("order")

	emitSecret(w, "invoice")
	create("invoice")
	w.Refused("look up topic", w.Prefix+".invoice", "TOPIC_AUTHORIZATION_FAILED", "WRITE, DESCRIBE")
	grant("invoice", kadm.OpDescribe)
	w.Refused("publish event", w.Prefix+".invoice", "TOPIC_AUTHORIZATION_FAILED", "grant the client WRITE, DESCRIBE")
	grant("invoice", kadm.OpWrite)
	deliver("invoice")

	w.Cfg.Kafka.Brokers = []string{broker.Addr()}
	if got, want := len(w.Records()), 4; got != want {
		t.Errorf("%d records, want %d: what was refused comes once it is allowed", got, want)
	}
}

func testCheckpointsWithACLs(t *testing.T, broker *servers.Broker) {
	w := world.New(t, world.Newest(t), world.On(broker.Addr()))
	w.Cfg.Kafka = limited(t, broker)
	admin, topic := world.AdminOf(t, broker), w.Cfg.Checkpoint.Topic
	system := w.Query("SELECT system_identifier::text FROM pg_control_system()")
	id := fmt.Sprintf("walferry/%s/shop/%s", system, w.Prefix)
	grantLimited(t, admin, kadm.NewACLs().Topics(w.Prefix+".order").Operations(kadm.OpWrite, kadm.OpCreate))

	const hint = "READ and DESCRIBE_CONFIGS as well on checkpoint.topic"
	w.Refused("look up topic", topic, "TOPIC_AUTHORIZATION_FAILED", hint)
	grantLimited(t, admin, kadm.NewACLs().Topics(topic).Operations(kadm.OpWrite))
	w.Refused("cleanup.policy", topic, "TOPIC_AUTHORIZATION_FAILED", hint)
	grantLimited(t, admin, kadm.NewACLs().Topics(topic).Operations(kadm.OpDescribeConfigs))
	w.Refused(topic, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED", "grant the client WRITE on transactional IDs with the prefix walferry.")
	grantLimited(t, admin, kadm.NewACLs().TransactionalIDs(id).Operations(kadm.OpWrite))
	w.Refused("read checkpoints", topic, "TOPIC_AUTHORIZATION_FAILED", hint)
	grantLimited(t, admin, kadm.NewACLs().Topics(topic).Operations(kadm.OpRead))
	deliversIn(w, "order", []string{broker.Addr()})
}
