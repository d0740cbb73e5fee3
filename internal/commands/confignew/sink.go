package confignew

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/input"
)

// exampleURLs has the brokers that are configured under sink.
var exampleURLs = map[string]string{
	"nats": "nats://127.0.0.1:4222", "rabbitmq": "amqp://guest:guest@127.0.0.1:5672/", "webhook": "http://127.0.0.1:8080/events",
	"sqs": "http://127.0.0.1:9324/000000000000/events.fifo", "file": "events.ndjson",
	"sns": "", // any ARN would lead to AWS
}

// ChooseSink sets the broker by the flags --sink, --url and --brokers. An empty url selects an example.
func (f *File) ChooseSink(sink, url string, brokersGiven bool) error {
	sink, _ = input.Choice(sink, "kafka", "nats", "rabbitmq", "webhook", "sqs", "sns", "file")
	example, known := exampleURLs[sink]
	switch {
	case sink == "kafka" && url != "":
		return errors.New("--url needs --sink nats, rabbitmq, webhook, sqs, sns or file")
	case sink == "kafka":
	case !known:
		return errors.New("--sink must be kafka, nats, rabbitmq, webhook, sqs, sns or file")
	case brokersGiven:
		return errors.New("--sink " + sink + " takes --url, not --brokers")
	case sink == "sns" && url == "":
		return errors.New("--sink sns needs the ARN of the topic in --url")
	default:
		f.sink, f.url = sink, cmp.Or(url, example)
	}
	if f.sink == "file" {
		return f.completePath()
	}
	return nil
}

// SinkNotes says what the destination of a new file does not promise.
func SinkNotes(s config.Sink) []Line {
	const lacks = " keeps no order and drops no duplicates; one whose name ends with .fifo does"
	switch {
	case s.SQS != nil && !config.IsFIFO((*s.SQS)[0].URL):
		return []Line{{Label: "note", Text: "a standard queue" + lacks}}
	case s.SNS != nil && !config.IsFIFO((*s.SNS)[0].ARN):
		return []Line{{Label: "note", Text: "a standard SNS topic" + lacks}}
	}
	return nil
}

// completePath makes the path of the sink absolute, so that commands in any directory write to the same file.
func (f *File) completePath() error {
	if strings.Contains(f.url, "://") {
		return errors.New("--sink file takes a path in --url, or - for standard output")
	}
	beginsWithVariable := strings.HasPrefix(f.url, "${")
	if f.url == "-" || beginsWithVariable || filepath.IsAbs(f.url) {
		return nil
	}
	dir, err := os.Getwd()
	if err != nil {
		return fmt.Errorf("--url must be an absolute path: %w", err)
	}
	f.url = filepath.Join(literal(dir), f.url)
	return nil
}

// stateless reports whether the sink allows no checkpoints, which the audit and replays need.
func (f *File) stateless() bool { return f.sink == "file" && config.IsStream(f.url) }

const secretVariable = "WALFERRY_WEBHOOK_SECRET"

// ChooseSecret gives a webhook the secret in the environment, or else a new one. It returns the variable that the file then refers to, if any.
func (f *File) ChooseSecret(env func(string) (string, bool)) (referred []string) {
	if f.sink != "webhook" {
		return nil
	}
	f.secret = ref(env, secretVariable)
	if f.secret != "" {
		return []string{secretVariable}
	}
	var key [32]byte
	_, _ = rand.Read(key[:]) // crypto/rand.Read never fails
	f.secret = "whsec_" + base64.StdEncoding.EncodeToString(key[:])
	return nil
}
