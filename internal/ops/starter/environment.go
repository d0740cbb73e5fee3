package starter

import (
	"errors"
	"fmt"
	"strings"

	"github.com/walferry/walferry/internal/config"
)

// DSNVariable is the environment variable without which there is no configuration from the environment.
const DSNVariable = "WALFERRY_DSN"

// sinks has the broker for the scheme of a URL in WALFERRY_BROKERS. Anything else is Kafka's.
var sinks = map[string]string{"nats": "nats", "tls": "nats", "amqp": "rabbitmq", "amqps": "rabbitmq"}

// FromEnvironment returns the configuration that `walferry config new` would write, with environment variables for its flags. So that
// file can take its place later, with the same checkpoint.
func FromEnvironment(env func(string) (string, bool)) (*config.Config, error) {
	ref := func(name string) string {
		if value, _ := env(name); value != "" {
			return "${" + name + "}"
		}
		return ""
	}
	if ref("WALFERRY_BROKERS") == "" {
		return nil, fmt.Errorf("there is no walferry.yaml, and %s is set without WALFERRY_BROKERS (hint: set both, or write a file with `walferry config new`)", DSNVariable)
	}
	f := New(ref(DSNVariable), ref("WALFERRY_BROKERS"), ref("WALFERRY_TABLE"), ref("WALFERRY_TOPIC"))
	brokers, _ := env("WALFERRY_BROKERS")
	if scheme, _, isURL := strings.Cut(brokers, "://"); isURL {
		f.sink, f.url = sinks[strings.ToLower(scheme)], f.Brokers
	}
	cfg, err := config.Parse("the environment", []byte(f.YAML()), env)
	if problems, ok := errors.AsType[config.Errors](err); ok { // nobody has seen the lines that they name
		err = nil
		for _, p := range problems {
			err = errors.Join(err, fmt.Errorf("the configuration from WALFERRY_DSN, _BROKERS, _TABLE and _TOPIC: %s", p.Message))
		}
	}
	if err != nil {
		return nil, err
	}
	f.NameAfter(cfg.Databases[0])
	return config.Parse("the environment", []byte(f.YAML()), env)
}
