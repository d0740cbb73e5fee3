//go:build kubernetes && linux

package kubernetes_test

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/creack/pty"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// instances selects the pods of the Deployment.
const instances = "pods -l app.kubernetes.io/component=bridge"

// user has a namespace that admits only restricted pods, a Postgres and a NATS. The release is called shop, as in the manual.
type user struct {
	*site.Site
	cluster    *cluster
	kubeconfig string
	broker     site.Broker
	postgres   string // host and port, for pods
	nats       string // the same
}

func newUser(t *testing.T) *user {
	c := theCluster(t)
	pg := site.Postgres(t, servers.PostgresOptions{Password: "secret"})
	u := &user{Site: site.On(t, pg), cluster: c}
	u.broker = brokers.JetStream(u.Site)
	u.postgres = u.expose(u.DSN)
	u.nats = u.expose(u.broker.Address())
	u.kubeconfig = filepath.Join(u.Dir, "kubeconfig")
	u.run(fmt.Sprintf(`cp %[1]s "$KUBECONFIG"
		kubectl create namespace %[2]s
		kubectl label namespace %[2]s pod-security.kubernetes.io/enforce=restricted
		kubectl config set-context --current --namespace=%[2]s
		kubectl wait --for=create serviceaccount/default`, c.kubeconfig, u.Name))
	u.Check(os.MkdirAll(filepath.Join(u.Dir, "deploy/helm"), 0o700))
	u.run(fmt.Sprintf("cp -R \"$(cd %q && realpath %q)\" deploy/helm/walferry", c.root, *chart))
	t.Cleanup(u.leave)
	return u
}

func (u *user) leave() {
	script := "kubectl delete deployments,jobs --all --wait=false"
	if u.T.Failed() {
		script = "kubectl get pods; kubectl get events | tail -n 20; kubectl logs -l app.kubernetes.io/name=walferry --prefix --tail=15 || true;" + script
	}
	output, err := u.cluster.shell(context.WithoutCancel(u.T.Context()), u.kubeconfig, script).CombinedOutput()
	if err != nil || u.T.Failed() {
		u.T.Errorf("at the end: %v\n%s", err, output)
	}
}

// expose returns an address at which pods reach the server of a URL.
func (u *user) expose(server string) string {
	parsed, err := url.Parse(server)
	u.Check(err)
	listener, err := net.Listen("tcp", nodeAddress+":0")
	u.Check(err)
	u.T.Cleanup(func() { _ = listener.Close() })
	go forward(listener, parsed.Host)
	return listener.Addr().String()
}

// configure writes the values: those of example.yaml with NATS, and more. They take the example's place, because the manual names that file.
func (u *user) configure(more string) {
	example, err := os.ReadFile(filepath.Join(u.cluster.root, "deploy/helm/example.yaml"))
	u.Check(err)
	text := regexp.MustCompile(`kafka:(\n    .*)+`).ReplaceAllLiteralString(string(example), "sink: {nats: {url: 'nats://"+u.nats+"'}}")
	u.Check(os.WriteFile(filepath.Join(u.Dir, "deploy/helm/example.yaml"), []byte(text+more), 0o600))
}

// createSecrets follows the manual, with the address of a Postgres that has no certificate.
func (u *user) createSecrets(address string) {
	u.run(strings.ReplaceAll(u.manual("kubectl create secret"), "postgres:5432/shop?sslmode=verify-full", address+"/"+u.Name))
}

// helm runs the manual's command that installs and upgrades, with more flags.
func (u *user) helm(flags string) (output string, err error) {
	return u.try(strings.TrimSpace(u.manual("helm upgrade --install")) + " " + flags)
}

// deploy is helm for a command that must succeed.
func (u *user) deploy(flags string) string {
	u.T.Helper()
	output, err := u.helm(flags)
	if err != nil {
		u.T.Fatalf("helm %s: %v\n%s", flags, err, output)
	}
	return output
}

// manual returns the first block of the guide that has a text.
func (u *user) manual(text string) string {
	u.T.Helper()
	guide, err := os.ReadFile(filepath.Join(u.cluster.root, "deploy/helm/walferry/README.md"))
	u.Check(err)
	for _, block := range regexp.MustCompile("(?s)```(?:sh|yaml)\n(.*?)```").FindAllStringSubmatch(string(guide), -1) {
		if strings.Contains(block[1], text) {
			return block[1]
		}
	}
	u.T.Fatalf("the chart's README has no block with %q", text)
	return ""
}

func (u *user) command(script string) *exec.Cmd {
	cmd := u.cluster.shell(u.T.Context(), u.kubeconfig, script)
	cmd.Dir = u.Dir
	return cmd
}

// try runs a script, and returns what it has printed.
func (u *user) try(script string) (string, error) {
	output, err := u.command(script).CombinedOutput()
	return string(output), err
}

// run is try for a script that must succeed, and print each of the parts.
func (u *user) run(script string, parts ...string) string {
	u.T.Helper()
	output, err := u.try(script)
	u.expect(script, output, err, parts)
	return output
}

// runInTerminal is run in a terminal, where it agrees to each question. It logs the output.
func (u *user) runInTerminal(script string, parts ...string) {
	u.T.Helper()
	cmd := u.command(script)
	terminal, err := pty.Start(cmd)
	u.Check(err)
	defer terminal.Close()
	var output strings.Builder
	for reader := bufio.NewReader(terminal); err == nil; {
		var text string
		text, err = reader.ReadString(']')
		output.WriteString(text)
		if strings.HasSuffix(text, "[y/n]") {
			_, err = terminal.WriteString("y\n")
		}
	}
	u.expect(script, output.String(), cmd.Wait(), parts)
	u.T.Logf("%s\n%s", script, &output)
}

func (u *user) expect(script, output string, err error, parts []string) {
	u.T.Helper()
	if err != nil {
		u.T.Fatalf("%s: %v\n%s", script, err, output)
	}
	for _, part := range parts {
		if !strings.Contains(output, part) {
			u.T.Fatalf("%s: got %s, want %q", script, output, part)
		}
	}
}

// await repeats a script until it succeeds and prints a text.
func (u *user) await(script, text string) {
	u.T.Helper()
	site.Await(u.T, fmt.Sprintf("%q from %s", text, script), func() error {
		output, err := u.try(script)
		if err == nil && !strings.Contains(output, text) {
			return fmt.Errorf("got %d lines without it", strings.Count(output, "\n")) // their ages would count as progress
		}
		return err
	})
}

// pods returns the names of the instances.
func (u *user) pods() []string { return strings.Fields(u.run("kubectl get -o name " + instances)) }

// awaitRollout waits until two instances of the present release are ready, and no others are left.
func (u *user) awaitRollout() {
	u.T.Helper()
	u.run("kubectl rollout status deployment/shop-walferry --timeout=2m")
	u.await("kubectl get "+instances+` -o jsonpath='[{.items[*].status.conditions[?(@.type=="Ready")].status}]'`, "[True True]")
}

// leader returns the pod that publishes.
func (u *user) leader() (name string) {
	u.T.Helper()
	site.Await(u.T, "a leader", func() error {
		for _, name = range u.pods() {
			address, _ := u.try("kubectl get -o jsonpath={.status.podIP} " + name) // the pod may be gone
			if net.ParseIP(address) == nil {
				continue
			}
			if _, body := site.Get("http://" + address + ":9400/readyz"); strings.Contains(body, "role=leader") {
				return nil
			}
		}
		return fmt.Errorf("none of %s", u.pods())
	})
	return name
}

func (u *user) expectNoSlot() {
	u.T.Helper()
	if got := u.Query("SELECT string_agg(slot_name, ' ') FROM pg_replication_slots"); got != "" {
		u.T.Errorf("got the slots %s, want none", got)
	}
}

// payloads returns a function that reads the events of an aggregate type from the stream.
func (u *user) payloads(aggregate string) func() [][]byte {
	return func() (all [][]byte) {
		for _, m := range u.broker.Messages() {
			if m.Topic == "outbox.event."+aggregate {
				all = append(all, []byte(m.Value))
			}
		}
		return all
	}
}
