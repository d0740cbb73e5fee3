//go:build kubernetes && linux

package kubernetes_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// nodeAddress is where pods reach the servers of the tests. It exists only in the network namespace of the tests.
const nodeAddress = "10.88.0.1"

// nodeDir has the configuration and the logs of the node. It is on a tmpfs of the namespaces.
const nodeDir = "/run/node"

// nodeFiles are written to nodeDir. $RUNTIME stands for the directory of Debian's packages.
var nodeFiles = map[string]string{
	"containerd.toml": `version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "helper:dev"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
containerd = {snapshotter = "native"}
cni = {bin_dir = "$RUNTIME/usr/lib/cni", conf_dir = "` + nodeDir + `"}
`,
	"pods.conflist": `{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0",
		"ipam": {"type": "host-local", "subnet": "10.88.0.0/24", "gateway": "` + nodeAddress + `"}}]}`,
	"kubelet.yaml": `apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
cgroupDriver: cgroupfs
oomScoreAdj: 0
makeIPTablesUtilChains: false
resolvConf: ""
failSwapOn: false
evictionHard: {memory.available: 1Mi}
volumePluginDir: /var/lib/volume-plugins
syncFrequency: 5s # how soon a changed Secret reaches the pods
address: 127.0.0.1
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
`,
}

// cluster is the API server, the controllers and the node that all tests share.
type cluster struct {
	root       string // of the repository
	kubeconfig string
	path       string // PATH, with our programs first
}

var started *cluster

// theCluster starts the cluster for the first test. Tests call it before t.Parallel.
func theCluster(t *testing.T) *cluster {
	if started == nil {
		started = startCluster(t)
	}
	return started
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startCluster(t *testing.T) *cluster {
	root, err := repo.Root()
	must(t, err)
	containers := filepath.Join(root, ".cache/neighbours/walferry-cri")
	client := filepath.Join(root, ".cache/kubernetes/bin")
	for _, path := range []string{filepath.Join(containers, "start"), filepath.Join(client, "kubectl")} {
		if _, err := os.Stat(path); err != nil {
			t.Fatalf("containerd and kubectl are not installed: run `make test-all PART=kubernetes` (%v)", err)
		}
	}
	api, err := servers.Kubernetes(context.WithoutCancel(t.Context()))
	must(t, err)
	defer site.AtExit(api.Close) // after its clients, for which it would wait
	dirs := []string{client, api.Tools + "/bin", containers + "/start", containers + "/usr/bin", containers + "/usr/sbin", "/usr/bin", "/bin"}
	c := &cluster{root: root, kubeconfig: api.Kubeconfig, path: strings.Join(dirs, ":")}

	must(t, os.MkdirAll(nodeDir, 0o700))
	for name, text := range nodeFiles {
		must(t, os.WriteFile(filepath.Join(nodeDir, name), []byte(strings.ReplaceAll(text, "$RUNTIME", containers)), 0o600))
	}
	const controller = ` --kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0`
	c.start(t, "walferry-cri --config containerd.toml")
	c.start(t, "kube-controller-manager --flex-volume-plugin-dir=/var/lib/volume-plugins"+controller)
	c.start(t, "kube-scheduler"+controller)
	walferry, err := walferryImage()
	must(t, err)
	c.load(t, walferry)
	c.load(t, image{name: "helper", tags: []string{"dev"}, program: os.Args[0]})
	c.start(t, `kubelet --config=kubelet.yaml --kubeconfig="$KUBECONFIG" --hostname-override=localhost --node-ip=`+nodeAddress)
	c.await(t, "kubectl wait --for=condition=Ready node/localhost --timeout=10s", nil)
	return c
}

// shell returns a command that sees only our cluster, and nothing of the user's environment.
func (c *cluster) shell(ctx context.Context, kubeconfig, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = nodeDir
	cmd.Env = []string{"PATH=" + c.path, "HOME=" + nodeDir, "KUBECONFIG=" + kubeconfig}
	return cmd
}

// start runs a program until the tests end.
func (c *cluster) start(t *testing.T, line string) {
	name, _, _ := strings.Cut(line, " ")
	cmd := c.shell(context.WithoutCancel(t.Context()), c.kubeconfig, fmt.Sprintf("exec %s >%s.log 2>&1", line, name))
	must(t, cmd.Start())
	site.AtExit(func() error {
		err := cmd.Process.Kill()
		_ = cmd.Wait() // it reports the signal
		return err
	})
}

func (c *cluster) load(t *testing.T, i image) {
	archive, err := i.archive()
	must(t, err)
	c.await(t, "ctr --namespace k8s.io images import --snapshotter native -", archive)
}

// await repeats a step of the start until it succeeds.
func (c *cluster) await(t *testing.T, script string, input []byte) {
	t.Helper()
	defer c.showLogsIfFailed(t)
	site.Await(t, script, func() error {
		cmd := c.shell(t.Context(), c.kubeconfig, script)
		cmd.Stdin = bytes.NewReader(input)
		if output, err := cmd.CombinedOutput(); err != nil {
			return errors.New(string(output))
		}
		return nil
	})
}

func (c *cluster) showLogsIfFailed(t *testing.T) {
	if t.Failed() {
		logs, _ := c.shell(context.WithoutCancel(t.Context()), c.kubeconfig, "tail -n 15 *.log").CombinedOutput() // it shows its own errors
		t.Logf("%s", logs)
	}
}
