package servers

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
)

// APIServer is the API server of Kubernetes with its etcd. It checks and stores objects. No controller and no node act on them.
type APIServer struct {
	URL        string
	Kubeconfig string // a file, for an administrator
	Tools      string // the directory that test/servers/helm.sh has filled

	etcd, api *daemon
	token     string
	client    *http.Client
}

// Kubernetes starts an APIServer. The caller must call Close.
func Kubernetes(ctx context.Context) (*APIServer, error) {
	tools, err := HelmTools()
	if err != nil {
		return nil, err
	}
	s := &APIServer{Tools: tools, token: rand.Text()}
	if s.etcd, err = newDaemon(2); err != nil {
		return nil, err
	}
	if s.api, err = newDaemon(1); err != nil {
		return nil, errors.Join(err, s.etcd.Close())
	}
	if err := s.start(ctx); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// HelmTools returns the directory that test/servers/helm.sh has filled.
func HelmTools() (string, error) {
	home, err := fetched()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(filepath.Dir(home), "helm")
	if _, err := os.Stat(filepath.Join(dir, "crds")); err != nil {
		return "", fmt.Errorf("helm and kube-apiserver are not installed: run `make test-all PART=helm` (%w)", err)
	}
	return dir, nil
}

const kubeconfig = `apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: %q, certificate-authority: %q}}]
users: [{name: test, user: {token: %q}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
current-context: test
`

func (s *APIServer) start(ctx context.Context) error {
	if err := checkReach(s.Tools, s.api.account); err != nil {
		return fmt.Errorf("%w: run the tests as another user than root, or move the repository", err)
	}
	clients, peers := "http://"+s.etcd.ports[0].addr(), "http://"+s.etcd.ports[1].addr()
	err := s.etcd.start(ctx, s.etcd.command(filepath.Join(s.Tools, "bin", "etcd"), "--listen-client-urls="+clients, "--advertise-client-urls="+clients,
		"--listen-peer-urls="+peers, "--initial-advertise-peer-urls="+peers, "--initial-cluster=default="+peers), answering(clients+"/health"))
	if err != nil {
		return err
	}
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return err
	}
	certificate := s.api.path("certs/apiserver.crt") // the server writes it
	s.URL, s.Kubeconfig = "https://"+s.api.ports[0].addr(), s.api.path("kubeconfig")
	err = errors.Join(
		s.api.write("key.pem", string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}))),
		s.api.write("tokens.csv", s.token+",admin,admin,system:masters\n"),
		s.api.write("kubeconfig", fmt.Sprintf(kubeconfig, s.URL, certificate, s.token)))
	if err != nil {
		return err
	}
	return s.api.start(ctx, s.api.command(filepath.Join(s.Tools, "bin", "kube-apiserver"), "--etcd-servers="+clients, "--cert-dir="+s.api.path("certs"),
		"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", fmt.Sprint("--secure-port=", s.api.ports[0].number), "--endpoint-reconciler-type=none",
		"--token-auth-file=tokens.csv", "--authorization-mode=RBAC", "--service-cluster-ip-range=10.0.0.0/24", "--kubelet-preferred-address-types=Hostname",
		"--service-account-key-file=key.pem", "--service-account-signing-key-file=key.pem", "--service-account-issuer="+s.URL),
		func(ctx context.Context) error { return s.ready(ctx, certificate) })
}

func (s *APIServer) ready(ctx context.Context, certificate string) error {
	text, err := os.ReadFile(certificate)
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(text)
	s.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, s.URL+"/readyz", nil)
	if err != nil {
		return err
	}
	answer, err := s.Do(request)
	if err != nil {
		return err
	}
	_ = answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return errors.New(answer.Status)
	}
	return nil
}

// Do sends a request as an administrator.
func (s *APIServer) Do(request *http.Request) (*http.Response, error) {
	request.Header.Set("Authorization", "Bearer "+s.token)
	return s.client.Do(request)
}

// Close ends both programs, and removes their data.
func (s *APIServer) Close() error { return errors.Join(s.api.Close(), s.etcd.Close()) }
