package harness

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// Process is a program that can be killed and started again.
type Process struct {
	Name      string
	Args, Env []string
	Addr      string      // the process is ready when it listens here
	Banner    string      // if set, it must also have printed this
	Retries   int         // of a start that fails
	Dir       string      // standard output goes to NAME.out in it, standard error to NAME.log
	OnExit    func(error) // is called if the process ends without Kill

	kill func()
}

// Start returns when the process is ready.
func (p *Process) Start(ctx context.Context) error {
	for retries := p.Retries; ; retries-- {
		if err := p.start(ctx); err == nil || retries == 0 || ctx.Err() != nil {
			return err
		}
	}
}

func (p *Process) start(ctx context.Context) error {
	banners := p.banners()
	alive, kill := context.WithCancel(context.WithoutCancel(ctx))
	p.kill = kill
	cmd := exec.CommandContext(alive, p.Args[0], p.Args[1:]...)
	// The heaps are small, so with the default GOGC the garbage collector would take much of the time.
	cmd.Env = slices.Concat([]string{"GOGC=400"}, os.Environ(), p.Env)
	cmd.SysProcAttr = childAttributes()
	base := filepath.Join(p.Dir, p.Name)
	for suffix, stream := range map[string]*io.Writer{".out": &cmd.Stdout, ".log": &cmd.Stderr} {
		file, err := os.OpenFile(base+suffix, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
		if err != nil {
			return err
		}
		defer file.Close() //nolint:errcheck // only the child writes
		*stream = file
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", p.Name, err)
	}
	ended := make(chan struct{})
	p.kill = func() { kill(); <-ended }
	starting, exited := context.WithCancel(ctx)
	go func() {
		_ = cmd.Wait() // ProcessState has the result
		exited()
		close(ended)
	}()
	if err := Retry(starting, func() error { return p.ready(banners) }); err != nil {
		p.kill()
		return fmt.Errorf("start %s: %w: see %s.log", p.Name, err, base)
	}
	go func() {
		<-ended
		if alive.Err() == nil {
			p.OnExit(fmt.Errorf("%s has ended by itself (%v): see %s.log", p.Name, cmd.ProcessState, base))
		}
	}()
	return nil
}

func (p *Process) ready(earlierBanners int) error {
	if p.Banner != "" && p.banners() == earlierBanners {
		return fmt.Errorf("it has not printed %q", p.Banner)
	}
	conn, err := net.Dial("tcp", p.Addr)
	if err != nil {
		return err
	}
	return conn.Close()
}

func (p *Process) banners() int {
	output, _ := os.ReadFile(filepath.Join(p.Dir, p.Name+".out")) // missing before the first start
	return bytes.Count(output, []byte(p.Banner))
}

// Kill sends SIGKILL, and returns when the process is gone. Start must have been called.
func (p *Process) Kill() error {
	p.kill()
	return nil
}

// FreeAddr returns a loopback address on which nobody listens. Its port is below the ephemeral ports, so that no outgoing
// connection takes it while its process is down.
func FreeAddr() string {
	for {
		addr := fmt.Sprint("127.0.0.1:", 10000+rand.N(22000))
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return addr
		}
		_ = conn.Close()
	}
}
