package compose_test

import (
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/goccy/go-yaml"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestAsProcesses(t *testing.T) { runAsProcesses(t, "nats", "observe") }

// service is an entry of docker-compose.yml.
type service struct {
	Build                      struct{ Target string } // empty for an image of others
	Profiles, Command, Volumes []string
	Environment                map[string]string
	Restart                    string
	DependsOn                  map[string]any `yaml:"depends_on"`
}

// mounts returns the mounted files of the repository, by their paths in the container.
func (s service) mounts() map[string]string {
	files := map[string]string{}
	for _, volume := range s.Volumes {
		parts := strings.Split(volume, ":")
		if strings.HasPrefix(volume, ".") {
			files[parts[1]] = filepath.Join(root, parts[0])
		}
	}
	return files
}

// processes is the project without an engine. Our containers are processes, and the addresses of real servers replace the names of the others.
type processes struct {
	*site.Site
	services map[string]service // of the chosen profiles
	binaries map[string]string  // by the stage of the Dockerfile
	moves    []string           // pairs of a text in the files, and what replaces it
	admin    map[string]string  // the address that replaces port 9400, by service
	running  map[string]*site.Child
}

func runAsProcesses(t *testing.T, profiles ...string) {
	p := &processes{Site: &site.Site{T: t, Dir: t.TempDir()}, admin: map[string]string{}, running: map[string]*site.Child{}}
	var file struct{ Services map[string]service }
	p.Check(yaml.Unmarshal([]byte(p.read(filepath.Join(root, "docker-compose.yml"))), &file))
	p.services = file.Services
	maps.DeleteFunc(p.services, func(_ string, s service) bool {
		return len(s.Profiles) > 0 && !slices.Contains(profiles, s.Profiles[0])
	})
	p.binaries = map[string]string{"walferry": site.Binary(t), "demo": filepath.Join(p.Dir, "walferry-demo")}
	build := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-trimpath", "-ldflags=-s -w", "-o", p.binaries["demo"], "./cmd/walferry-demo")
	build.Dir = root
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build walferry-demo: %v\n%s", err, output)
	}
	for name := range p.services {
		p.admin[name] = servers.HeldAddr(t)
	}
	p.startServers()
	t.Cleanup(func() {
		for name, child := range p.running {
			<-child.Done
			if t.Failed() { // the end of the test's context has killed it
				log := p.logs(name)
				t.Logf("%s:\n%s", name, log[max(0, len(log)-2000):])
			}
		}
	})
	runScenario(t, p, profiles)
}

func (p *processes) read(path string) string {
	text, err := os.ReadFile(path)
	p.Check(err)
	return string(text)
}

// command returns a command as it would run in the container of a service.
func (p *processes) command(name string, args []string) *exec.Cmd {
	s, moves := p.services[name], append(slices.Clone(p.moves), "listen: :9400", "listen: "+p.admin[name])
	for target, source := range s.mounts() {
		path := filepath.Join(p.Dir, name+"-"+filepath.Base(target))
		p.Check(os.WriteFile(path, []byte(strings.NewReplacer(moves...).Replace(p.read(source))), 0o600))
		moves = append(moves, target, path)
	}
	move := strings.NewReplacer(moves...).Replace
	cmd := exec.CommandContext(p.T.Context(), p.binaries[s.Build.Target])
	for _, arg := range args {
		cmd.Args = append(cmd.Args, move(arg))
	}
	cmd.Dir, cmd.Env = p.Dir, []string{"TMPDIR=" + p.Dir}
	for _, variable := range regexp.MustCompile(`WALFERRY_\w+=\S+`).FindAllString(p.read(filepath.Join(root, "deploy/Dockerfile")), -1) {
		cmd.Env = append(cmd.Env, move(variable))
	}
	for variable, value := range s.Environment {
		cmd.Env = append(cmd.Env, variable+"="+move(value))
	}
	return cmd
}

// up chooses the worst order that depends_on allows: the shop commits before all services that it does not wait for.
func (p *processes) up() {
	started, reported := map[string]bool{}, len(p.logs("demo-service"))
	p.start("demo-service", started)
	site.Await(p.T, "the shop's first event", func() error { return atLeast(len(commitLine.FindAllString(p.logs("demo-service")[reported:], 1)), 1) })
	for _, name := range slices.Sorted(maps.Keys(p.services)) {
		p.start(name, started)
	}
}

// start starts a service after those that it depends on. It waits for the end of one that does not restart.
func (p *processes) start(name string, started map[string]bool) {
	s := p.services[name]
	if started[name] || p.running[name] != nil {
		return
	}
	started[name] = true
	for other := range s.DependsOn {
		p.start(other, started)
	}
	switch {
	case len(s.Command) > 0 && s.Command[0] == "psql":
		p.Exec(s.Command[len(s.Command)-1])
	case s.Build.Target == "": // a server, or a service of another profile
	case s.Restart == "":
		p.walferry(name, s.Command...)
	default:
		log, err := os.OpenFile(filepath.Join(p.Dir, name+".log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
		p.Check(err)
		defer log.Close()
		cmd := p.command(name, s.Command)
		cmd.Stdout, cmd.Stderr = log, log
		p.running[name], err = site.Spawn(cmd, io.Discard)
		p.Check(err)
	}
}

// stop leaves the servers running.
func (p *processes) stop(services ...string) {
	if len(services) == 0 {
		services = slices.Collect(maps.Keys(p.running))
	}
	for _, name := range services {
		p.Check(p.running[name].Cmd.Process.Signal(syscall.SIGTERM))
	}
	for _, name := range services {
		<-p.running[name].Done
		if state := p.running[name].Cmd.ProcessState; !state.Success() {
			p.T.Fatalf("stop %s: %v", name, state)
		}
		delete(p.running, name)
	}
}

func (p *processes) logs(service string) string {
	text, _ := os.ReadFile(filepath.Join(p.Dir, service+".log")) // missing before the first start
	return string(text)
}

func (p *processes) walferry(service string, args ...string) string {
	command := site.Launch(p.T, p.command(service, args), io.Discard)
	command.Exit(0)
	return command.Output()
}

func (p *processes) query(sql string) string { return p.Query(sql) }
