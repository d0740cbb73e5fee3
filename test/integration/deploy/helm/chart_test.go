//go:build helm

package helm_test

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

// values are given after the example's.
const values = `
config:
  databases:
    - {name: $NAME, dsn_file: /run/secrets/walferry/dsn, catch_up: off, slot: $NAME, publication: $NAME, outbox: [{table: public.outbox, topic: $NAME}]}
  kafka: {brokers: "${BROKERS}", max_record: 1000000, dead_letter_topic: $NAME.dead}
  checkpoint: {topic: $NAME.checkpoints}
env: [{name: BROKERS, value: "$KAFKA"}]
init: {installArgs: [--no-backfill]}
podLabels: {team: shop, app.kubernetes.io/component: mine}
tolerations: [{key: spot, operator: Exists}]
`

type selecting struct {
	Spec struct {
		Replicas int
		Selector struct{ MatchLabels map[string]string }
		Template template
	}
}

func selects(selector, labels map[string]string) bool {
	both := maps.Clone(labels)
	maps.Copy(both, selector)
	return len(selector) > 0 && maps.Equal(both, labels)
}

func TestInstallUpgradeUninstall(t *testing.T) {
	c := newCluster(t)
	c.create(core+"secrets", fmt.Sprintf("{metadata: {name: walferry}, stringData: {dsn: %q}}", c.DSNOf(c.Name)))
	c.create(core+"secrets", fmt.Sprintf("{metadata: {name: walferry-admin}, stringData: {dsn: %q}}", c.DSN))
	file := filepath.Join(c.Dir, "values.yaml")
	c.Check(os.WriteFile(file, []byte(strings.NewReplacer("$NAME", c.Name, "$KAFKA", strings.Join(site.Kafka(t), ",")).Replace(values)), 0o600))
	if said := c.helm("install", "-f", example, "-f", file); !strings.Contains(said, "created role") {
		t.Errorf("init: got %s, want it to create the role, as the administrator", said)
	}
	cronJobs := get[struct {
		Items []struct{ Spec struct{ Suspend bool } }
	}](c, batch+"cronjobs").Items
	if len(cronJobs) != 1 || !cronJobs[0].Spec.Suspend {
		t.Errorf("got the CronJobs %v, want only a suspended one by default", cronJobs)
	}
	for _, path := range []string{batch + "jobs", watch + "servicemonitors", watch + "prometheusrules"} {
		if got := get[struct{ Items []any }](c, path).Items; len(got) > 0 {
			t.Errorf("%s: got %v, want none by default", path, got)
		}
	}

	deployment := get[selecting](c, apps+"deployments/shop-walferry").Spec
	pod := deployment.Template
	if deployment.Replicas != 2 || strings.Contains(string(pod.Spec), "walferry-admin") {
		t.Errorf("got %d replicas of %s, want two without the administrator's DSN", deployment.Replicas, pod.Spec)
	}
	c.run(pod, "config", "validate").Exit(0, "is valid")
	first := c.run(pod)
	first.AwaitState("streaming")
	second := c.run(pod)
	second.AwaitState("standby")
	probes := c.spec(pod).Containers[0]
	for _, p := range []*site.Process{first, second} {
		for _, path := range []string{probes.LivenessProbe.HTTPGet.Path, probes.ReadinessProbe.HTTPGet.Path} {
			site.Await(t, "the probe "+path, func() error {
				if code, body := p.Get(path); code != http.StatusOK || path == "" {
					return fmt.Errorf("got %d: %s", code, body)
				}
				return nil
			})
		}
	}
	c.Exec(site.InsertOutbox, "1", "{}")
	c.CaughtUp()

	c.helm("upgrade", "-f", example, "-f", file, "--set", "config.log.level=debug,serviceMonitor.enabled=true,prometheusRule.enabled=true",
		"--set", "reconcile.enabled=true,prune.enabled=true,prune.keep=1ms,prune.adminDSN.name=walferry-admin,prune.adminDSN.key=dsn")
	if next := get[selecting](c, apps+"deployments/shop-walferry").Spec.Template; maps.Equal(next.Metadata.Annotations, pod.Metadata.Annotations) {
		t.Error("a new configuration would not replace the pods")
	}
	budget := get[selecting](c, "/apis/policy/v1/namespaces/shop/poddisruptionbudgets/shop-walferry").Spec.Selector.MatchLabels
	service := get[struct {
		Metadata struct{ Labels map[string]string }
		Spec     struct{ Selector map[string]string }
	}](c, core+"services/shop-walferry")
	monitor := get[selecting](c, watch+"servicemonitors/shop-walferry").Spec.Selector.MatchLabels
	if !selects(budget, pod.Metadata.Labels) || !selects(service.Spec.Selector, pod.Metadata.Labels) || !selects(monitor, service.Metadata.Labels) {
		t.Errorf("got the selectors %v, %v and %v, which miss their objects", budget, service.Spec.Selector, monitor)
	}
	c.Exec("GRANT SELECT ON outbox TO " + c.Name)
	for _, command := range []string{"reconcile", "prune"} {
		pod := get[struct{ Spec struct{ JobTemplate job } }](c, batch+"cronjobs/shop-walferry-"+command).Spec.JobTemplate.Spec.Template
		c.run(pod).Exit(0)
		if selects(budget, pod.Metadata.Labels) || selects(service.Spec.Selector, pod.Metadata.Labels) {
			t.Errorf("the pod of %s counts as an instance", command)
		}
	}
	if got := c.Query("SELECT count(*) FROM outbox"); got != "0" {
		t.Errorf("got %s rows after prune, want 0", got)
	}
	var rules any
	c.Check(yaml.Unmarshal([]byte(read(t, repo.Path("deploy/prometheus/alerts.yml"))), &rules))
	if got := get[struct{ Spec any }](c, watch+"prometheusrules/shop-walferry").Spec; !reflect.DeepEqual(got, rules) {
		t.Errorf("got the rules %v, want those of alerts.yml", got)
	}

	if output, err := tool(t, "helm", "uninstall", "shop", "--namespace=shop", "--kubeconfig="+c.api.Kubeconfig).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	for _, path := range []string{apps + "deployments", batch + "cronjobs", batch + "jobs", core + "configmaps", core + "services"} {
		if got := get[struct{ Items []any }](c, path).Items; len(got) > 0 {
			t.Errorf("%s: got %v after the uninstall, want none", path, got)
		}
	}
}

func TestLint(t *testing.T) {
	if output, err := tool(t, "helm", "lint", "--strict", chart, "-f", example).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, output)
	}
}

func TestValues(t *testing.T) {
	const refused, accepted = "would be in a ConfigMap", ""
	for values, want := range map[string]string{
		`replica: 3`:                         "replica",
		`prune: {enabled: "yes"}`:            "/prune/enabled",
		`init: {adminDSN: {key: null}}`:      "/init/adminDSN",
		`config: {databases: []}`:            "/config/databases",
		`config: {admin: {listen: ":9500"}}`: "adminPort",
		`config: {admin: null}`:              accepted,

		`config: {databases: [{name: a, slot: s, publication: p, dsn: "postgres://a:pw@db/a"}]}`:                           "config.databases.dsn has a secret",
		`config: {databases: [{name: a, slot: s, publication: p, dsn: "host=db password=pw"}]}`:                            refused,
		`config: {databases: [{name: a, slot: s, publication: p, dsn: "postgres://db/a?sslpassword=pw"}]}`:                 refused,
		`config: {databases: [{name: a, slot: s, publication: p, password: 123456}]}`:                                      refused,
		`config: {kafka: {sasl: {password: $ecret1}}}`:                                                                     refused,
		`config: {kafka: {sasl: {password: "${PW:-pw}"}}}`:                                                                 refused,
		`config: {kafka: {sasl: {password: "$${PW}"}}}`:                                                                    refused,
		`config: {kafka: {schema_registry: {headers: {Authorization: Bearer x}}}}`:                                         refused,
		`config: {sink: {nats: {url: "nats://TOKEN@host"}}}`:                                                               refused,
		`config: {sink: {nats: {url: "${U}:pw@host"}}}`:                                                                    refused,
		`config: {sink: {rabbitmq: {url: "amqp://${U}:pw@host"}}}`:                                                         refused,
		`config: {sink: {webhook: [{secret: whsec_x}]}}`:                                                                   refused,
		`config: {sink: {webhook: [{headers: {X-Api-Key: x}}]}}`:                                                           refused,
		`config: {databases: [{name: a, slot: s, publication: p, password: "${PW}"}]}`:                                     accepted,
		`config: {databases: [{name: a, slot: s, publication: p, password: "", password_file: /a}]}`:                       accepted,
		`config: {databases: [{name: a, slot: s, publication: p, dsn: "postgres://db:5432/shop?user=walferry@proj.iam"}]}`: accepted,
		`config: {databases: [{name: a, slot: s, publication: p, outbox: [{table: t, headers: {token: column}}]}]}`:        accepted,
		`config: {sink: {rabbitmq: {url: "amqps://${U:-walferry}:${PW}@rabbit/"}}}`:                                        accepted,
		`config: {sink: {nats: {url: "nats://u:${PW}@a:4222,nats://b:4222"}}}`:                                             accepted,
		`config: {sink: {webhook: [{headers: {Authorization: "Bearer ${T}", X-Team: shop}}]}}`:                             accepted,
		`config: {x-routing: {headers: {token: column}}}`:                                                                  accepted,
	} {
		cmd := tool(t, "helm", "template", "shop", chart, "-f", example, "-f", "-")
		cmd.Stdin = strings.NewReader(values)
		if output, err := cmd.CombinedOutput(); (err == nil) != (want == accepted) || !strings.Contains(string(output), want) {
			t.Errorf("%s: got %v and %.500s, want %q", values, err, output, want)
		}
	}
}

func TestOnlyAnInstallAcceptsAGap(t *testing.T) {
	for mode, want := range map[string]string{
		"--is-upgrade=false": `"--if-new","--backfill","--accept-gap"]`,
		"--is-upgrade=true":  `"--if-new","--backfill"]`,
	} {
		output, err := tool(t, "helm", "template", "shop", chart, "-f", example, mode, "--set", "init.installArgs={--backfill,--accept-gap}").CombinedOutput()
		if err != nil || !strings.Contains(string(output), want) {
			t.Errorf("%s: got %v and %s, want %s", mode, err, output, want)
		}
	}
}

// `helm upgrade --reuse-values` takes the defaults of the earlier chart.
func TestValuesOfAnEarlierChart(t *testing.T) {
	const missing = "command=null,jobAnnotations=null,initContainers=null,volumes=null,volumeMounts=null,prune.enabled=true"
	output, err := tool(t, "helm", "template", "shop", chart, "-f", example, "--set", missing).CombinedOutput()
	if err != nil || strings.Contains(string(output), "null") || strings.Contains(string(output), "activeDeadlineSeconds: 0") {
		t.Errorf("got %v and %s, want complete objects", err, output)
	}
}

func TestACopyRenders(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(chart)); err != nil {
		t.Fatal(err)
	}
	output, err := tool(t, "helm", "template", "shop", dir, "-f", example, "--set", "prometheusRule.enabled=true").CombinedOutput()
	if err != nil || !strings.Contains(string(output), "alert: Walferry") {
		t.Errorf("got %v and %.500s, want the alerts", err, output)
	}
}

func TestNamesFitWithALongRelease(t *testing.T) {
	output, err := tool(t, "helm", "template", strings.Repeat("a", 53), chart, "-f", example, "--set", "reconcile.enabled=true").Output()
	names := regexp.MustCompile(`(?m)^  name: .*$`).FindAllString(string(output), -1)
	if err != nil || len(names) == 0 || slices.ContainsFunc(names, func(line string) bool { return len(line) > len("  name: ")+52 }) {
		t.Errorf("got %q and %v, want names of at most 52 characters", names, err)
	}
}
