// Package deploy_test checks what no engine checks before it is too late: that
// the compose file, the images and the manifests agree with the repository.
package deploy_test

import (
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/goccy/go-yaml"

	"github.com/walferry/walferry/internal/config"
)

const root = ".."

// composeFile has every key that docker-compose.yml uses. A key that is not here fails the tests:
// add it after checking its spelling in the Compose specification.
type composeFile struct {
	Name     string
	Walferry composeService `yaml:"x-walferry"`
	Demo     composeService `yaml:"x-demo"`
	Services map[string]composeService
	Volumes  map[string]any
}

type composeService struct {
	Image, User     string
	Profiles        []string
	Build           *struct{ Context, Dockerfile, Target string }
	Command         []string
	Environment     map[string]*string // nil: taken from the shell that starts it
	Ports           []string           // "host IP:published:target"
	Volumes         []string           // "source:target:ro"
	Tmpfs           []string           // "target:options"
	ReadOnly        bool               `yaml:"read_only"`
	CapDrop         []string           `yaml:"cap_drop"`
	SecurityOpt     []string           `yaml:"security_opt"`
	HealthCheck     *healthCheck
	Restart         string
	Attach          *bool
	StopGracePeriod time.Duration         `yaml:"stop_grace_period"`
	DependsOn       map[string]dependency `yaml:"depends_on"`
}

type dependency struct {
	Condition string
	Required  *bool
}

type healthCheck struct {
	Test              []string
	Interval, Timeout time.Duration
	Retries           int
	StartPeriod       time.Duration `yaml:"start_period"`
}

// mounts returns the mounted files of this repository, by their paths in the container.
func (s composeService) mounts(t *testing.T) map[string]string {
	t.Helper()
	files := make(map[string]string)
	for _, volume := range s.Volumes {
		if !strings.HasPrefix(volume, ".") { // a named volume
			continue
		}
		parts := strings.Split(volume, ":")
		if len(parts) != 3 || parts[2] != "ro" {
			t.Fatalf("volume %q: want source:target:ro", volume)
		}
		files[parts[1]] = filepath.Join(root, parts[0])
	}
	return files
}

// compose returns the services of docker-compose.yml.
func compose(t *testing.T) map[string]composeService {
	t.Helper()
	text := read(t, filepath.Join(root, "docker-compose.yml"))
	if strings.Contains(text, "$") {
		t.Fatal("docker-compose.yml has a $: Compose would put a variable of the shell there")
	}
	var file composeFile
	if err := yaml.NewDecoder(strings.NewReader(text), yaml.DisallowUnknownField()).Decode(&file); err != nil {
		t.Fatalf("docker-compose.yml: %v", err)
	}
	return file.Services
}

func TestComposeHasItsServices(t *testing.T) {
	want := map[string][]string{
		"":         {"demo-consumer", "demo-service", "init", "kafka", "postgres", "walferry"},
		"nats":     {"demo-consumer-nats", "init-nats", "nats", "walferry-nats"},
		"rabbitmq": {"demo-consumer-rabbitmq", "init-rabbitmq", "rabbitmq", "rabbitmq-certificate", "walferry-rabbitmq"},
		"observe":  {"demo-traces", "grafana", "jaeger", "prometheus"},
	}
	services, got := compose(t), map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(services)) {
		profile := strings.Join(services[name].Profiles, ",")
		got[profile] = append(got[profile], name)
	}
	if !maps.EqualFunc(got, want, slices.Equal) {
		t.Errorf("services by profile: got %v, want %v", got, want)
	}
}

func TestComposeImagesArePinned(t *testing.T) {
	for name, service := range compose(t) {
		if service.Build == nil && !pinned(service.Image) {
			t.Errorf("service %s: image %q has no tag, or one that moves", name, service.Image)
		}
	}
}

// TestComposeServersAreTheTestedOnes keeps the compose file at the versions that
// the integration tests run, see test/servers/pom.xml.
func TestComposeServersAreTheTestedOnes(t *testing.T) {
	services, pom := compose(t), filepath.Join(root, "test", "servers", "pom.xml")
	for name, want := range map[string]string{
		"postgres": "postgres:" + find(t, pom, `<version>(18\.\d+)\.\d+</version>`)[0],
		"nats":     "nats:" + find(t, filepath.Join(root, "internal/testkit/servers/nats_binary.go"), `NATSVersion = "v(.*)"`)[0] + "-alpine",
		"kafka":    "apache/kafka:" + find(t, pom, `<kafka.version>([0-9.]+)</kafka.version>`)[0],
	} {
		if got := services[name].Image; got != want {
			t.Errorf("service %s: image %q, the tests run %q", name, got, want)
		}
	}
}

// pinned reports whether an image reference has a tag, and not latest.
func pinned(image string) bool {
	_, tag, tagged := strings.Cut(image[strings.LastIndex(image, "/")+1:], ":")
	return tagged && tag != "" && tag != "latest"
}

func TestComposeBuildsExist(t *testing.T) {
	for name, service := range compose(t) {
		if service.Build == nil {
			continue
		}
		path := filepath.Join(root, service.Build.Context, service.Build.Dockerfile)
		if stages := dockerfile(t, path).stages; !slices.Contains(stages, service.Build.Target) {
			t.Errorf("service %s: %s has no stage %q, only %v", name, path, service.Build.Target, stages)
		}
	}
}

func TestComposeMountsExist(t *testing.T) {
	for name, service := range compose(t) {
		for target, source := range service.mounts(t) {
			info, err := os.Stat(source)
			if err != nil {
				// Docker would make a directory in its place.
				t.Errorf("service %s: mount %s: %v", name, target, err)
				continue
			}
			if !info.Mode().IsRegular() {
				t.Errorf("service %s: mount %s: want a regular file", name, source)
			}
		}
	}
}

func TestComposeWaitsOnlyForWhatCanHappen(t *testing.T) {
	services := compose(t)
	for name, service := range services {
		for target, dependency := range service.DependsOn {
			other, ok := services[target]
			if !ok {
				t.Errorf("%s waits for %s, which does not exist", name, target)
			}
			switch dependency.Condition {
			case "service_healthy":
				if other.HealthCheck == nil || len(other.HealthCheck.Test) == 0 {
					t.Errorf("%s waits until %s is healthy, which has no healthcheck", name, target)
				}
			case "service_completed_successfully":
				if other.Restart != "" && other.Restart != "no" {
					t.Errorf("%s waits until %s has completed, which restarts: %q", name, target, other.Restart)
				}
			default:
				t.Errorf("%s only waits until %s has started (%q)", name, target, dependency.Condition)
			}
		}
	}
	for _, name := range []string{"postgres", "kafka", "walferry"} {
		if check := services[name].HealthCheck; check == nil || len(check.Test) == 0 {
			t.Errorf("service %s has no healthcheck", name)
		}
	}
}

func TestComposePublishesOnLoopbackOnly(t *testing.T) {
	for name, service := range compose(t) {
		for _, port := range service.Ports {
			if parts := strings.Split(port, ":"); len(parts) != 3 || parts[0] != "127.0.0.1" {
				t.Errorf("service %s publishes %q, want 127.0.0.1:published:target", name, port)
			}
		}
	}
}

// TestComposeConfigIsWhatANewUserGets compares each configuration with the file of `walferry config new`.
func TestComposeConfigIsWhatANewUserGets(t *testing.T) {
	services, path := compose(t), find(t, "Dockerfile", `WALFERRY_DEFAULT_CONFIG=(\S+)`)[0]
	slots := map[string]string{} // by the name of the entry
	for _, name := range []string{"init", "walferry", "init-nats", "walferry-nats", "init-rabbitmq", "walferry-rabbitmq"} {
		service := services[name]
		env := func(key string) (string, bool) {
			value := service.Environment[key]
			if value == nil {
				return "", false
			}
			return *value, true
		}
		source := service.mounts(t)[path]
		text := strings.Replace(read(t, source), "ca_file: /tls/cert.pem", "", 1) // it exists only in the containers
		got, err := config.Parse(source, []byte(text), env)
		if err != nil {
			t.Fatalf("service %s: %v", name, err)
		}
		if warnings := got.Warnings(); len(warnings) > 0 {
			t.Errorf("service %s: got the warnings %q, want none", name, warnings)
		}
		fresh, err := config.Parse("config new", []byte(newFile("${WALFERRY_DSN}")), env)
		if err != nil {
			t.Fatal(err)
		}
		db, want := got.Databases[0], fresh.Databases[0]
		if other, isTaken := slots[db.Name]; isTaken && other != db.Slot {
			t.Errorf("the slots %s and %s have the name %s, so `walferry init` refuses the second", other, db.Slot, db.Name)
		}
		slots[db.Name] = db.Slot
		want.Name = db.Name
		want.Slot, want.Publication, want.Messages, want.PrefixGiven = db.Slot, db.Publication, db.Messages, true
		db.Outbox[0].Columns = want.Outbox[0].Columns // the profile observe has one more
		want.Outbox[0].OrderColumn = ""               // the examples let walferry find it
		if !reflect.DeepEqual(db, want) {
			t.Errorf("service %s: got\n%+v, want\n%+v", name, db, want)
		}
	}
}
