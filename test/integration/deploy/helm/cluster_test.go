//go:build helm

// Package helm_test checks the files in deploy with the programs that read them: Helm and an API server, Compose, and systemd. `make test-all PART=helm` runs it.
package helm_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var chart, example = repo.Path("deploy/helm/walferry"), repo.Path("deploy/helm/example.yaml")

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// tool returns a command of a program that test/servers/helm.sh has installed. It sees neither the user's clusters nor an engine.
func tool(t *testing.T, name string, args ...string) *exec.Cmd {
	t.Helper()
	dir, err := servers.HelmTools()
	if err != nil {
		t.Fatal(err)
	}
	cmd, home := exec.CommandContext(t.Context(), filepath.Join(dir, "bin", name), args...), t.TempDir()
	cmd.Env = []string{"HOME=" + home, "KUBECONFIG=" + filepath.Join(home, "none")}
	return cmd
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// cluster is an API server with the namespace shop, which admits only restricted pods. It has no node: run stands in for the kubelet.
type cluster struct {
	*site.Site
	api *servers.APIServer
}

const (
	core  = "/api/v1/namespaces/shop/"
	apps  = "/apis/apps/v1/namespaces/shop/"
	batch = "/apis/batch/v1/namespaces/shop/"
	watch = "/apis/monitoring.coreos.com/v1/namespaces/shop/"
)

func newCluster(t *testing.T) *cluster {
	api, err := servers.Kubernetes(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = api.Close() })
	c := &cluster{site.New(t), api}
	c.create("/api/v1/namespaces", "metadata: {name: shop, labels: {pod-security.kubernetes.io/enforce: restricted}}")
	c.create(core+"serviceaccounts", "metadata: {name: default}")
	for _, kind := range []string{"servicemonitors", "prometheusrules"} {
		c.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", read(t, filepath.Join(api.Tools, "crds", kind+".yaml")))
		site.Await(t, kind, func() error { return c.call(http.MethodGet, watch+kind, "", nil) })
	}
	return c
}

// call sends YAML, or for PATCH a merge patch, and decodes the answer into result.
func (c *cluster) call(method, path, body string, result any) error {
	request, err := http.NewRequestWithContext(c.T.Context(), method, c.api.URL+path, strings.NewReader(body))
	c.Check(err)
	request.Header.Set("Content-Type", "application/yaml")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	answer, err := c.api.Do(request)
	c.Check(err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	switch c.Check(err); {
	case answer.StatusCode/100 != 2:
		return fmt.Errorf("%s %s: %s", method, path, text)
	case result == nil:
		return nil
	}
	return json.Unmarshal(text, result)
}

func (c *cluster) create(path, object string) {
	c.T.Helper()
	c.Check(c.call(http.MethodPost, path, object, nil))
}

func get[T any](c *cluster, path string) (object T) {
	c.T.Helper()
	c.Check(c.call(http.MethodGet, path, "", &object))
	return object
}

// template is that of a pod.
type template struct {
	Metadata struct{ Labels, Annotations map[string]string }
	Spec     json.RawMessage
}

type job struct{ Spec struct{ Template template } }

type podSpec struct {
	Containers []container
	Volumes    []struct {
		Name      string
		ConfigMap struct{ Name string }
		Secret    struct{ SecretName string }
	}
}

type container struct {
	Args []string
	Env  []struct {
		Name, Value string
		ValueFrom   struct{ SecretKeyRef struct{ Name, Key string } }
	}
	VolumeMounts                  []struct{ Name, MountPath string }
	LivenessProbe, ReadinessProbe struct{ HTTPGet struct{ Path string } }
}

func (c *cluster) spec(pod template) (spec podSpec) {
	c.Check(json.Unmarshal(pod.Spec, &spec))
	return spec
}

// run has the API server admit a pod, and starts walferry with its arguments, variables and files. The files move to a directory of the test, and the
// admin server to a port of its own on the loopback. command, if given, replaces the first argument and all flags but the file.
func (c *cluster) run(pod template, command ...string) *site.Process {
	c.T.Helper()
	c.create(core+"pods?dryRun=All", fmt.Sprintf(`{"metadata": {"name": "test"}, "spec": %s}`, pod.Spec))
	spec, root := c.spec(pod), c.T.TempDir()
	secret := func(name string) map[string][]byte {
		return get[struct{ Data map[string][]byte }](c, core+"secrets/"+name).Data
	}
	move := strings.NewReplacer("/etc/walferry", root+"/etc/walferry", "/run/secrets", root+"/run/secrets", "listen: :9400", "listen: ${SITE_ADMIN}").Replace
	for _, mount := range spec.Containers[0].VolumeMounts {
		files := map[string][]byte{}
		for _, volume := range spec.Volumes {
			switch {
			case volume.Name != mount.Name:
			case volume.Secret.SecretName != "":
				files = secret(volume.Secret.SecretName)
			case volume.ConfigMap.Name != "":
				for name, text := range get[struct{ Data map[string]string }](c, core+"configmaps/"+volume.ConfigMap.Name).Data {
					files[name] = []byte(move(text))
					if !strings.Contains(move(text), "SITE_ADMIN") {
						c.T.Fatalf("got %s, want admin.listen :9400", text)
					}
				}
			}
		}
		c.Check(os.MkdirAll(root+mount.MountPath, 0o700))
		for name, content := range files {
			c.Check(os.WriteFile(filepath.Join(root, mount.MountPath, name), content, 0o600))
		}
	}
	c.Env = nil
	for _, v := range spec.Containers[0].Env {
		if ref := v.ValueFrom.SecretKeyRef; ref.Name != "" {
			v.Value = string(secret(ref.Name)[ref.Key])
		}
		c.Env = append(c.Env, v.Name+"="+v.Value)
	}
	args := spec.Containers[0].Args
	for i := range args {
		args[i] = move(args[i])
	}
	if command != nil {
		args = append(command, args[1:3]...)
	}
	return c.Bare(args...)
}

// helm runs an install or an upgrade of the release shop, and runs its init job. It returns what that job has printed.
func (c *cluster) helm(args ...string) string {
	c.T.Helper()
	var output bytes.Buffer
	cmd := tool(c.T, "helm", append(args, "shop", chart, "--namespace=shop", "--kubeconfig="+c.api.Kubeconfig)...)
	cmd.Stdout, cmd.Stderr = &output, &output
	c.Check(cmd.Start())
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	var init job
	site.Await(c.T, "the init job", func() error {
		if len(ended) > 0 {
			c.T.Fatalf("helm has ended before the init job: %s", &output)
		}
		return c.call(http.MethodGet, batch+"jobs/shop-walferry-init", "", &init)
	})
	p := c.run(init.Spec.Template)
	p.Exit(0)
	const now = `"2030-01-01T00:00:00Z"`
	c.Check(c.call(http.MethodPatch, batch+"jobs/shop-walferry-init/status", `{"status": {"succeeded": 1, "startTime": `+now+`, "completionTime": `+now+`,
		"conditions": [{"type": "SuccessCriteriaMet", "status": "True"}, {"type": "Complete", "status": "True"}]}}`, nil))
	if err := <-ended; err != nil || strings.Contains(strings.ToLower(output.String()), "warn") {
		c.T.Fatalf("helm %s: %v: %s", args, err, &output)
	}
	return p.Output()
}
