package servers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// neighbour returns the directory into which test/servers/neighbours.sh has installed a program, which account must be able to reach.
func neighbour(name string, account *syscall.Credential) (string, error) {
	home, err := fetched()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(filepath.Dir(home), "neighbours", name)
	if _, err := os.Stat(filepath.Join(dir, "installed")); err != nil {
		return "", fmt.Errorf("%s is not installed: run `make neighbours` (%w)", name, err)
	}
	if err := checkReach(dir, account); err != nil {
		return "", fmt.Errorf("%w: run the tests as another user than root, or move the repository", err)
	}
	return dir, nil
}

// A daemon is a program beside Postgres. It runs under the same account, in a directory of its own.
type daemon struct {
	account *syscall.Credential
	scratch *scratch
	ports   []port
	process *process
}

// newDaemon makes the directory of a daemon, and holds so many ports for it.
func newDaemon(ports int) (d *daemon, err error) {
	d = &daemon{}
	if d.account, err = postgresAccount(); err != nil {
		return nil, err
	}
	if d.scratch, err = newScratch(d.account); err != nil {
		return nil, err
	}
	err = errors.Join(os.Mkdir(d.path(""), 0o700), giveAway(d.path(""), d.account))
	for err == nil && len(d.ports) < ports {
		var p port
		if p, err = holdPort(); err == nil {
			d.ports = append(d.ports, p)
		}
	}
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// path returns that of a file in the daemon's directory.
func (d *daemon) path(name string) string { return filepath.Join(d.scratch.path("home"), name) }

func (d *daemon) write(name, content string) error {
	return errors.Join(os.WriteFile(d.path(name), []byte(content), 0o600), giveAway(d.path(name), d.account))
}

// command returns a command that runs in the daemon's directory, and sees nothing of the environment of the tests.
func (d *daemon) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env = d.path(""), []string{"PATH=/usr/bin:/bin", "LC_ALL=C", "TZ=UTC", "HOME=" + d.path("")}
	return cmd
}

// start runs the command, and returns when ready succeeds.
func (d *daemon) start(ctx context.Context, cmd *exec.Cmd, ready func(context.Context) error) error {
	log, err := d.scratch.openLog()
	if err != nil {
		return err
	}
	defer log.Close() //nolint:errcheck // the daemon has its own handle
	cmd.Stdout, cmd.Stderr = log, log
	if d.process, err = startProcess(cmd, d.account, syscall.SIGTERM); err != nil {
		return err
	}
	if err := d.process.awaitReady(ctx, ready); err != nil {
		return fmt.Errorf("start %s: %w; its log ends with:\n%s", cmd.Path, err, d.Log())
	}
	return nil
}

// Log returns the end of the program's log, for the output of a test that fails.
func (d *daemon) Log() string { return d.scratch.logTail() }

// Close ends the program, and removes everything that it has written.
func (d *daemon) Close() (err error) {
	if d.process.running() {
		if err = d.process.stop(syscall.SIGTERM); err != nil {
			err = errors.Join(err, d.process.kill())
		}
	}
	for _, p := range d.ports {
		err = errors.Join(err, p.release())
	}
	return errors.Join(err, d.scratch.remove())
}
