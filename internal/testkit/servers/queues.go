package servers

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"github.com/walferry/walferry/internal/testkit/repo"
)

// QueueServer is an ElasticMQ or a moto, which have the API of Amazon SQS. It keeps its queues in memory, and takes any credentials.
type QueueServer struct {
	scratch *scratch
	port    port
	process *process
	probe   string
}

// ElasticMQ starts a server, and returns when it serves requests. ctx bounds only that; the caller must call Close.
func ElasticMQ(ctx context.Context) (*QueueServer, error) {
	java, err := findJava()
	if err != nil {
		return nil, err
	}
	home, err := fetched()
	if err != nil {
		return nil, err
	}
	lib := filepath.Join(home, "elasticmq", "lib")
	if _, err := os.Stat(lib); err != nil {
		return nil, fmt.Errorf("ElasticMQ is not installed (run `make servers`): %w", err)
	}
	return startQueueServer(ctx, "ElasticMQ", "/?Action=ListQueues", func(s *QueueServer) *exec.Cmd {
		jvm := []string{"-Xmx512m", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Djava.io.tmpdir=" + s.scratch.dir, "-Djava.net.preferIPv4Stack=true"}
		settings := []string{"-Drest-sqs.bind-hostname=127.0.0.1", "-Drest-sqs.bind-port=" + strconv.Itoa(s.port.number)}
		program := []string{"-cp", filepath.Join(lib, "*"), "org.elasticmq.server.Main"}
		return exec.Command(java, slices.Concat(jvm, quickCompiler(), settings, program)...)
	})
}

// Moto is like ElasticMQ, but the server also has the API of Amazon SNS.
func Moto(ctx context.Context) (*QueueServer, error) {
	root, err := repo.Root()
	if err != nil {
		return nil, err
	}
	python := filepath.Join(root, ".cache", "moto", "bin", "python")
	if _, err := os.Stat(python); err != nil {
		return nil, fmt.Errorf("moto is not installed (run `make moto-server`): %w", err)
	}
	return startQueueServer(ctx, "moto", "/moto-api/", func(s *QueueServer) *exec.Cmd {
		cmd := exec.Command(python, filepath.Join(root, "test", "servers", "moto", "serve.py"), strconv.Itoa(s.port.number))
		cmd.Env = []string{"MOTO_ACCOUNT_ID=000000000000", "AWS_EC2_METADATA_DISABLED=true", "HTTPS_PROXY=http://127.0.0.1:0", "HOME=" + s.scratch.dir}
		return cmd
	})
}

// startQueueServer returns when the server answers a request for the path probe.
func startQueueServer(ctx context.Context, name, probe string, command func(*QueueServer) *exec.Cmd) (_ *QueueServer, err error) {
	s := &QueueServer{probe: probe}
	if s.scratch, err = newScratch(nil); err != nil {
		return nil, err
	}
	if s.port, err = holdPort(); err != nil {
		return nil, errors.Join(err, s.scratch.remove())
	}
	if err := s.start(ctx, command(s)); err != nil {
		return nil, errors.Join(fmt.Errorf("start %s: %w; its log ends with:\n%s", name, err, s.scratch.logTail()), s.Close())
	}
	return s, nil
}

func (s *QueueServer) start(ctx context.Context, cmd *exec.Cmd) error {
	log, err := s.scratch.openLog()
	if err != nil {
		return err
	}
	defer log.Close() //nolint:errcheck // the server has its own handle
	cmd.Env = append(cmd.Env, "LC_ALL=C.UTF-8")
	cmd.Dir = s.scratch.dir
	cmd.Stdout = log
	cmd.Stderr = log
	if s.process, err = startProcess(cmd, nil, syscall.SIGKILL); err != nil {
		return err
	}
	return s.process.awaitReady(ctx, s.checkServes)
}

func (s *QueueServer) checkServes(ctx context.Context) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, s.URL()+s.probe, nil)
	if err != nil {
		return err
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return errors.New("it answers " + answer.Status)
	}
	_, err = io.Copy(io.Discard, answer.Body)
	return err
}

// URL returns the address of the API.
func (s *QueueServer) URL() string { return "http://" + s.port.addr() }

// Close kills the server, and removes everything it has written.
func (s *QueueServer) Close() error {
	return errors.Join(s.process.kill(), s.scratch.remove(), s.port.release())
}
