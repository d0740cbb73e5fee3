package compose_test

import (
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// startServers starts a real server for each one that the profiles have, with the settings and files of its service.
func (p *processes) startServers() {
	p.startPostgres(p.services["postgres"])
	kafka, err := servers.Kafka(p.T.Context(), servers.KafkaOptions{})
	p.Check(err)
	p.T.Cleanup(func() { _ = kafka.Close() })
	p.moves = append(p.moves, "kafka:9092", kafka.Addr())
	if _, wanted := p.services["nats"]; wanted {
		nats, err := servers.NATS(p.T.Context(), servers.NATSOptions{})
		p.Check(err)
		p.T.Cleanup(func() { _ = nats.Close() })
		p.moves = append(p.moves, "nats:4222", nats.Nodes[0].Addr())
	}
	if s, wanted := p.services["rabbitmq"]; wanted {
		p.startRabbitMQ(s)
	}
}

func (p *processes) startRabbitMQ(s service) {
	const definitions = "/etc/rabbitmq/definitions.json"
	path, err := filepath.Abs(s.mounts()[definitions])
	p.Check(err)
	secure := servers.HeldAddr(p.T)
	move := strings.NewReplacer("/tls/", p.Dir+"/", definitions, path, "listeners.tcp.default = 5672", "", "= 5671", "= "+secure).Replace
	if c, wanted := p.services["rabbitmq-certificate"]; wanted {
		if output, err := exec.CommandContext(p.T.Context(), "sh", "-c", move(c.Command[2])).CombinedOutput(); err != nil {
			p.T.Fatalf("make a certificate, which needs openssl: %v\n%s", err, output)
		}
	}
	settings := move(p.read(s.mounts()["/etc/rabbitmq/conf.d/20-walferry.conf"]))
	rabbit, err := servers.RabbitMQ(p.T.Context(), servers.RabbitOptions{Config: []string{settings}})
	p.Check(err)
	p.T.Cleanup(func() { _ = rabbit.Close() })
	p.moves = append(p.moves, "rabbitmq:5672", rabbit.Addr(), "rabbitmq:5671", secure, "ca_file: /tls/", "server_name: rabbitmq\n    ca_file: "+p.Dir+"/")
}

// startPostgres runs the SQL among the init scripts. TLS needs openssl, so only the engine tests it.
func (p *processes) startPostgres(s service) {
	settings := map[string]string{}
	for _, arg := range s.Command {
		if name, value, ok := strings.Cut(arg, "="); ok {
			settings[name] = value
		}
	}
	pg := site.Postgres(p.T, servers.PostgresOptions{Settings: settings, Password: s.Environment["POSTGRES_PASSWORD"]})
	p.moves = append(p.moves, "postgres:5432", fmt.Sprint("127.0.0.1:", pg.Port()), "sslmode=require", "sslmode=disable")
	scripts := s.mounts()
	for _, target := range slices.Sorted(maps.Keys(scripts)) {
		if filepath.Ext(target) == ".sql" {
			p.psql(pg, p.read(scripts[target]), s.Environment)
		}
	}
	p.DSN = pg.DSN("shop")
}

// psql runs a script with \getenv and \connect. The servers of the tests come without psql.
func (p *processes) psql(pg *servers.PG, script string, env map[string]string) {
	p.DSN = pg.DSN("postgres")
	script = regexp.MustCompile(`--.*`).ReplaceAllString(script, "")
	var variables []string
	for _, command := range regexp.MustCompile(`\\.*|[^\s;][^;]*`).FindAllString(script, -1) {
		switch words := strings.Fields(command); words[0] {
		case `\set`: // ON_ERROR_STOP
		case `\getenv`:
			variables = append(variables, ":'"+words[1]+"'", "'"+env[words[2]]+"'")
		case `\connect`:
			p.DSN = pg.DSN(words[1])
		default:
			p.Exec(strings.NewReplacer(variables...).Replace(command))
		}
	}
}
