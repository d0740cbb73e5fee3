package confignew

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/config"
)

// DSNVariable is the environment variable without which there is no configuration from the environment.
const DSNVariable = "WALFERRY_DSN"

const brokersVariable = "WALFERRY_BROKERS"

// sinks has the broker for the scheme of a URL in WALFERRY_BROKERS. Anything else is Kafka's.
var sinks = map[string]string{
	"nats": "nats", "tls": "nats", "ws": "nats", "wss": "nats", "amqp": "rabbitmq", "amqps": "rabbitmq", "http": "webhook", "https": "webhook",
}

// environmentSlot is the slot of a configuration from the environment. Deployments of earlier versions have it.
const environmentSlot = "walferry"

// FromEnvironment returns about the configuration that `walferry config new` would write, with environment variables for its flags. That
// file can take its place later, with the same checkpoint: see File.Succeed.
func FromEnvironment(env func(string) (string, bool)) (*config.Config, error) {
	if ref(env, brokersVariable) == "" {
		return nil, fmt.Errorf("there is no walferry.yaml, and %s is set without WALFERRY_BROKERS (hint: set both, or write a file with `walferry config new`)", DSNVariable)
	}
	f := New(ref(env, DSNVariable), ref(env, brokersVariable), ref(env, "WALFERRY_TABLE"), ref(env, "WALFERRY_TOPIC"))
	sink, err := sinkOf(env)
	if err != nil {
		return nil, err
	}
	f.sink, f.url = sink, f.Brokers
	if referred := f.ChooseSecret(env); f.secret != "" && referred == nil { // no receiver would know a new one
		return nil, errors.New(brokersVariable + " is the URL of a webhook, which needs " + secretVariable)
	}
	f.fromEnvironment = true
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
	f.slot = environmentSlot
	return config.Parse("the environment", []byte(f.YAML()), env)
}

// ref returns a reference to a variable, or "" if that is empty.
func ref(env func(string) (string, bool), name string) string {
	if value, _ := env(name); value != "" {
		return "${" + name + "}"
	}
	return ""
}

// sinkOf returns the broker in WALFERRY_BROKERS, which is "" for Kafka. Its error does not quote the value, which may have a password.
func sinkOf(env func(string) (string, bool)) (string, error) {
	value, _ := env(brokersVariable)
	if strings.HasPrefix(value, "arn:aws") {
		return "sns", nil
	}
	if queueURL.MatchString(value) && ref(env, secretVariable) == "" { // with a secret, the URL has always meant a webhook
		return "sqs", nil
	}
	if scheme, _, isURL := strings.Cut(value, "://"); isURL && sinks[strings.ToLower(scheme)] != "" {
		return sinks[strings.ToLower(scheme)], nil
	}
	if !isListOfBrokers(env) {
		return "", errors.New(brokersVariable + " must be host:port of Kafka's brokers, with commas between them; or a URL: " +
			"nats:// or tls:// for NATS, amqp:// or amqps:// for RabbitMQ, http:// or https:// for a webhook or a queue of SQS; or the ARN of an SNS topic")
	}
	return "", nil
}

// isListOfBrokers reports whether WALFERRY_BROKERS is valid as kafka.brokers.
func isListOfBrokers(env func(string) (string, bool)) bool {
	file := New("", ref(env, brokersVariable), "", "").YAML()
	before, _, _ := strings.Cut(file, brokersVariable)
	lineOfBrokers := strings.Count(before, "\n") + 1
	_, err := config.Parse("the environment", []byte(file), env)
	problems, _ := errors.AsType[config.Errors](err)
	return !slices.ContainsFunc(problems, func(p *config.Error) bool { return p.Line == lineOfBrokers })
}

// queueURL matches what looks like the URL of a queue of SQS: by its host, by its ending, or by an account and a name.
var queueURL = regexp.MustCompile(`^https://sqs\.|^http.*\.fifo$|^https?://[^/]+/\d{12}/[\w-]+$`)

// Flags are those of `walferry config new` that variables can stand for. One that was not given is empty.
type Flags struct{ DSN, Brokers, Table, Topic, Sink, URL string }

// Fill sets the flags that were not given from the variables of FromEnvironment, so that the file means the same. What may have a password is
// not copied: Fill returns the names of the variables that the file refers to instead.
func (f *Flags) Fill(env func(string) (string, bool)) (referred []string, _ error) {
	fill := func(flag *string, name string, secret bool) {
		switch value, _ := env(name); {
		case *flag != "" || value == "":
		case secret:
			*flag, referred = ref(env, name), append(referred, name)
		default:
			*flag = literal(value)
		}
	}
	fill(&f.DSN, DSNVariable, true)
	fill(&f.Table, "WALFERRY_TABLE", false)
	fill(&f.Topic, "WALFERRY_TOPIC", false)
	if brokers, _ := env(brokersVariable); brokers != "" && f.Brokers == "" && f.URL == "" {
		switch sink, err := sinkOf(env); {
		case f.Sink != "" && !strings.EqualFold(f.Sink, cmp.Or(sink, "kafka")):
		case err != nil:
			return nil, err
		case sink == "":
			fill(&f.Brokers, brokersVariable, strings.Contains(brokers, "@"))
		default:
			f.Sink = sink
			fill(&f.URL, brokersVariable, true)
		}
	}
	f.Sink = cmp.Or(f.Sink, "kafka")
	return referred, nil
}
