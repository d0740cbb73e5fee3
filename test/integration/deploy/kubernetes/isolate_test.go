//go:build kubernetes && linux

package kubernetes_test

import (
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

//go:embed node.sh
var nodeScript string

const cgroupRoot = "/sys/fs/cgroup"

// runIsolated runs this program again in namespaces and cgroups of its own. The kernel ends all their processes with the first one.
func runIsolated() (err error) {
	if os.Geteuid() != 0 {
		return errors.New("a kubelet needs root: run `make test-all PART=kubernetes SUDO=sudo`")
	}
	if os.Getenv("WALFERRY_TEST_BINARY") == "" {
		return errors.New("WALFERRY_TEST_BINARY is not set, and the namespaces have no network to build walferry: run `make test-all PART=kubernetes`")
	}
	runtime.LockOSThread() // Pdeathsig belongs to a thread
	// The cgroup namespace must begin in the new cgroups, so the child waits for a line.
	const enter = `read -r _ && exec unshare --cgroup sh -c "$0" node.sh "$@"`
	ids := []syscall.SysProcIDMap{{Size: 2_000_000_000}}
	cmd := exec.Command("sh", append([]string{"-c", enter, nodeScript}, os.Args...)...)
	cmd.Env = append(os.Environ(), isolated+"=1", "NODE_ADDRESS="+nodeAddress)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET | syscall.CLONE_NEWNS | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC | syscall.CLONE_NEWPID,
		UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true,
		Pdeathsig: syscall.SIGKILL,
	}
	proceed, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, os.Interrupt, syscall.SIGTERM)
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("create the namespaces: %w", err)
	}
	go func() {
		<-interrupted
		_ = cmd.Process.Kill() // it may have ended
	}()
	groups, err := joinNewCgroups(cmd.Process.Pid)
	if err == nil {
		_, err = fmt.Fprintln(proceed)
	}
	err = errors.Join(err, proceed.Close(), cmd.Wait())
	for _, group := range groups {
		err = errors.Join(err, removeCgroup(group))
	}
	return err
}

// parentCgroups returns the directories below which the cluster gets its cgroups. With version 1, those are the present cgroups. With version 2
// it is the root, because another cgroup that has processes cannot pass its controllers on.
func parentCgroups() (dirs []string, err error) {
	if _, err := os.Stat(filepath.Join(cgroupRoot, "cgroup.controllers")); err == nil {
		return []string{cgroupRoot}, nil
	}
	own, err := os.ReadFile("/proc/self/cgroup")
	for line := range strings.Lines(string(own)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3) // number, controllers, path
		if hierarchy := strings.TrimPrefix(fields[1], "name="); hierarchy != "" {
			dirs = append(dirs, filepath.Join(cgroupRoot, hierarchy, fields[2]))
		}
	}
	return dirs, err
}

// joinNewCgroups moves a process into a new cgroup of each hierarchy. It returns those that it has created, also after an error.
func joinNewCgroups(pid int) (created []string, err error) {
	parents, err := parentCgroups()
	if err != nil {
		return nil, err
	}
	for _, parent := range parents {
		dir := filepath.Join(parent, fmt.Sprint("walferry-test-", pid))
		if err := os.Mkdir(dir, 0o755); err != nil {
			return created, err
		}
		created = append(created, dir)
		for _, name := range []string{"cpuset.cpus", "cpuset.mems"} { // with version 1, a new cpuset is empty, and takes no process
			if inherited, missing := os.ReadFile(filepath.Join(parent, name)); missing == nil {
				err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), inherited, 0o600))
			}
		}
		if err = errors.Join(err, os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(strconv.Itoa(pid)), 0o600)); err != nil {
			return created, err
		}
	}
	return created, nil
}

// removeCgroup removes a cgroup that has no processes, with those below it.
func removeCgroup(top string) error {
	var dirs []string
	err := filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			dirs = append(dirs, path)
		}
		return err
	})
	for _, dir := range slices.Backward(dirs) {
		err = errors.Join(err, os.Remove(dir))
	}
	return err
}
