package site

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
)

const adminVariable = "SITE_ADMIN"

// transcript collects output while it is read.
type transcript struct {
	mu   sync.Mutex
	text []byte
}

func (t *transcript) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.text = append(t.text, p...)
	return len(p), nil
}

func (t *transcript) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.text)
}

// Said returns all that the Site's commands have printed.
func (s *Site) Said() string { return s.said.String() }

// Process is a running walferry. It is killed when the test ends, and its output is shown if the test has failed.
type Process struct {
	Admin string // host:port of its admin server, if it has one

	site           *Site
	cmd            *exec.Cmd
	stdout, output transcript
	ended          chan struct{}
}

// Start starts a command with the Site's configuration, unless the arguments have -c.
func (s *Site) Start(args ...string) *Process {
	s.T.Helper()
	if !strings.Contains(" "+strings.Join(args, " ")+" ", " -c ") {
		args = append(args, "-c", s.Path)
	}
	return s.Bare(args...)
}

// Bare starts a command with exactly these arguments.
func (s *Site) Bare(args ...string) *Process {
	s.T.Helper()
	p := &Process{Admin: servers.HeldAddr(s.T), site: s, cmd: exec.Command(Binary(s.T), args...), ended: make(chan struct{})}
	p.cmd.Dir, p.cmd.Env = s.Dir, append(append(os.Environ(), adminVariable+"="+p.Admin), s.Env...)
	p.cmd.Stdout, p.cmd.Stderr = io.MultiWriter(&p.stdout, &p.output, &s.said), io.MultiWriter(&p.output, &s.said)
	s.Check(p.cmd.Start())
	go func() {
		_ = p.cmd.Wait() // Exit judges the exit code
		close(p.ended)
	}()
	s.T.Cleanup(func() {
		if p.Kill(); s.T.Failed() {
			output := p.Output()
			s.T.Logf("walferry %s (exit %d):\n%s", strings.Join(args, " "), p.cmd.ProcessState.ExitCode(), output[max(0, len(output)-4000):])
		}
	})
	return p
}

// Do runs the command that has the words of line as arguments. It must end with this exit code, and print each of the parts. Do returns its
// standard output.
func (s *Site) Do(code int, line string, parts ...string) string {
	s.T.Helper()
	p := s.Start(strings.Fields(line)...)
	p.Exit(code, parts...)
	return p.Stdout()
}

// Run starts `walferry run`.
func (s *Site) Run(args ...string) *Process {
	s.T.Helper()
	return s.Start(append([]string{"run"}, args...)...)
}

// Stdout returns the standard output so far.
func (p *Process) Stdout() string { return p.stdout.String() }

// Output returns standard output and standard error so far.
func (p *Process) Output() string { return p.output.String() }

// PID returns the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Ended reports whether the process has ended.
func (p *Process) Ended() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

// Wait waits for the end of the process, and returns its exit code.
func (p *Process) Wait() int {
	p.site.T.Helper()
	select {
	case <-p.ended:
	case <-time.After(Patience):
		p.site.T.Fatalf("walferry %s has not ended", p.cmd.Args[1:])
	}
	return p.cmd.ProcessState.ExitCode()
}

// Exit waits for the end of the process, which must have this exit code, and must have printed each of the parts.
func (p *Process) Exit(code int, parts ...string) {
	p.site.T.Helper()
	if got := p.Wait(); got != code {
		p.site.T.Fatalf("walferry %s: got exit code %d, want %d", p.cmd.Args[1:], got, code)
	}
	for _, part := range parts {
		if !strings.Contains(p.Output(), part) {
			p.site.T.Errorf("walferry %s does not say %q", p.cmd.Args[1:], part)
		}
	}
}

// Signal sends a signal, unless the process has ended.
func (p *Process) Signal(signal syscall.Signal) { _ = p.cmd.Process.Signal(signal) }

// Stop ends the process in order.
func (p *Process) Stop() {
	p.site.T.Helper()
	p.Signal(syscall.SIGTERM)
	p.Exit(0)
}

// Kill ends the process at once.
func (p *Process) Kill() {
	p.Signal(syscall.SIGKILL)
	<-p.ended
}

// Get is the function Get for a page of the admin server.
func (p *Process) Get(path string) (code int, body string) { return Get("http://" + p.Admin + path) }

// Get returns the status code and the body of a URL, or 0 and the error.
func Get(url string) (code int, body string) {
	answer, err := (&http.Client{Timeout: 10 * time.Second}).Get(url)
	if err != nil {
		return 0, err.Error()
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		return 0, err.Error()
	}
	return answer.StatusCode, string(text)
}

// Status returns the first database of /status, or nil if the process does not answer.
func (p *Process) Status() map[string]any {
	var all []map[string]any
	if _, body := p.Get("/status"); json.Unmarshal([]byte(body), &all) != nil || len(all) == 0 {
		return nil
	}
	return all[0]
}

// AwaitState waits until /status has this state, and returns it.
func (p *Process) AwaitState(state string) (status map[string]any) {
	p.site.T.Helper()
	p.await("the state "+state, func() error {
		if status = p.Status(); status["state"] != state {
			return fmt.Errorf("got %v", status)
		}
		return nil
	})
	return status
}

// AwaitOutput waits until the process has printed text.
func (p *Process) AwaitOutput(text string) {
	p.site.T.Helper()
	p.await("output", func() error {
		if !strings.Contains(p.Output(), text) {
			return fmt.Errorf("it has not said %q", text)
		}
		return nil
	})
}

// await is Await, but gives up when the process has ended.
func (p *Process) await(what string, check func() error) {
	p.site.T.Helper()
	Await(p.site.T, what, func() error {
		ended, err := p.Ended(), check()
		if ended && err != nil {
			p.site.T.Fatalf("walferry has ended before %s: %v", what, err)
		}
		return err
	})
}
