//go:build helm

package helm_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

type service struct {
	Command     []string
	Environment map[string]string
	Volumes     []struct{ Source, Target string }
}

// services returns what Compose makes of the file with a profile.
func services(t *testing.T, profile string, env ...string) map[string]service {
	t.Helper()
	var warnings strings.Builder
	cmd := tool(t, "docker-compose", "--file", "../../docker-compose.yml", "--profile", profile, "config", "--format", "json")
	cmd.Env, cmd.Stderr = append(cmd.Env, env...), &warnings
	var file struct{ Services map[string]service }
	output, err := cmd.Output()
	if err != nil || warnings.Len() > 0 || json.Unmarshal(output, &file) != nil {
		t.Fatalf("profile %s: %v: %s%s", profile, err, &warnings, output)
	}
	return file.Services
}

func TestComposeTakesTheCollectorFromTheShell(t *testing.T) {
	const name = "OTEL_EXPORTER_OTLP_ENDPOINT"
	with, without := services(t, "observe", name+"=http://jaeger:4318")["walferry"], services(t, "observe")["walferry"]
	if with.Environment[name] != "http://jaeger:4318" || without.Environment[name] != "" {
		t.Errorf("got %v and %v, want a collector only if the shell names it", with.Environment, without.Environment)
	}
}

// TestComposeProfilesPublish runs the commands of the containers as processes, with the addresses of real servers in place of the services' names.
func TestComposeProfilesPublish(t *testing.T) {
	pg, all := site.Postgres(t, servers.PostgresOptions{}), services(t, "*")
	s := site.On(t, pg)
	nats, err := servers.NATS(t.Context(), servers.NATSOptions{})
	s.Check(err)
	defer nats.Close()
	files := all["rabbitmq"].Volumes
	definitions := strings.ReplaceAll(read(t, files[0].Source), files[1].Target, files[1].Source)
	rabbit, err := servers.RabbitMQ(t.Context(), servers.RabbitOptions{Config: []string{definitions}})
	s.Check(err)
	defer rabbit.Close()
	move := strings.NewReplacer("postgres:5432/shop", fmt.Sprintf("127.0.0.1:%d/%s", pg.Port(), s.Name), "name: shop", "name: "+s.Name,
		"kafka:9092", strings.Join(site.Kafka(t), ",")+"\ncheckpoint: {topic: "+s.Name+".checkpoints}", // others may use this Kafka too
		"columns:", "topic: "+s.Name+"\n        columns:", "nats:4222", nats.Nodes[0].Addr(), "rabbitmq:5672", rabbit.Addr(),
		"listen: :9400", "listen: ${SITE_ADMIN}").Replace
	start := func(name string) *site.Process {
		c, file := all[name], filepath.Join(s.Dir, name+".yaml")
		s.Check(os.WriteFile(file, []byte(move(read(t, c.Volumes[0].Source))), 0o600))
		s.Env = nil
		for variable, value := range c.Environment {
			s.Env = append(s.Env, variable+"="+move(value))
		}
		return s.Bare(strings.Fields(strings.Replace(strings.Join(c.Command, " "), c.Volumes[0].Target, file, 1))...)
	}
	s.Exec("CREATE ROLE walferry LOGIN REPLICATION") // as deploy/postgres/roles.sql does
	var bridges []*site.Process
	for _, profile := range []string{"", "-nats", "-rabbitmq"} {
		start("init" + profile).Exit(0)
		s.Exec(site.InsertOutbox, "1", "{}") // the shop does not wait for the profiles
		start("init" + profile).Exit(0)      // as in a second `up`
		bridges = append(bridges, start("walferry"+profile))
	}
	s.Exec(all["demo-traces"].Command[3])
	s.Exec(site.InsertOutbox, "1", "{}")
	for i, p := range bridges {
		site.Await(t, "the events", func() error {
			if status := p.Status(); status["events"] != float64(4-i) {
				return fmt.Errorf("got %v", status)
			}
			return nil
		})
	}
	s.Env = []string{"WALFERRY_DSN=" + s.DSN}
	s.Bare("replay", "--from-table", "--to", "stdout", "-c", filepath.Join(s.Dir, "init.yaml")).Exit(0, `"traceparent":"00-`)
}
