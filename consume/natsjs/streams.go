package natsjs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go/jetstream"
)

var errNoStream = errors.New("no stream has this subject; create one, or if the account maps the subject, name the mapped subject")

// A lookup returns the name of the one stream for a subject, or errNoStream.
type lookup func(ctx context.Context, js jetstream.JetStream, subject string) (string, error)

// streamThatTakes is the lookup for a subject on which messages are published. It needs one request.
func streamThatTakes(ctx context.Context, js jetstream.JetStream, subject string) (string, error) {
	names, err := streamNames(ctx, js, jetstream.WithStreamListSubject(subject))
	if err != nil {
		return "", err
	}
	return onlyStream(names)
}

// streamThatStores is the lookup for a filter. It prefers the stream that takes the subject, then one that transforms other subjects to
// it, and then a copy. The server finds only the first kind, so the others cost a request for each stream of the account.
func streamThatStores(ctx context.Context, js jetstream.JetStream, subject string) (string, error) {
	if name, err := streamThatTakes(ctx, js, subject); !errors.Is(err, errNoStream) {
		return name, err
	}
	names, err := streamNames(ctx, js)
	if err != nil {
		return "", err
	}
	var transforming, copying []string
	for _, name := range names {
		stream, err := js.Stream(ctx, name)
		if errors.Is(err, jetstream.ErrStreamNotFound) {
			continue
		} else if err != nil {
			return "", fmt.Errorf("stream %s: %w", name, err)
		}
		cfg := &stream.CachedInfo().Config
		if transformsTo(cfg, subject) {
			transforming = append(transforming, name)
			continue
		}
		copied, unknown := copies(cfg, subject)
		if unknown && !copied {
			if copied, err = hasMessage(ctx, js, name, subject, 1); err != nil {
				return "", err
			}
		}
		if copied {
			copying = append(copying, name)
		}
	}
	if len(transforming) > 0 {
		return onlyStream(transforming)
	}
	return onlyStream(copying)
}

func streamNames(ctx context.Context, js jetstream.JetStream, opts ...jetstream.StreamListOpt) (names []string, _ error) {
	list := js.StreamNames(ctx, opts...)
	for name := range list.Name() {
		names = append(names, name)
	}
	if err := list.Err(); err != nil {
		return nil, fmt.Errorf("find the stream: %w", err)
	}
	return names, nil
}

func onlyStream(names []string) (string, error) {
	switch len(names) {
	case 0:
		return "", errNoStream
	case 1:
		return names[0], nil
	}
	return "", fatalError{fmt.Errorf("several streams have this subject: %q; name a topic for each in Config.Topics", names)}
}

// findStream returns the stream of a subject, if it keeps its messages.
func findStream(ctx context.Context, js jetstream.JetStream, subject string, find lookup) (jetstream.Stream, error) {
	name, err := find(ctx, js, subject)
	if err != nil {
		return nil, err
	}
	stream, err := js.Stream(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("stream %s: %w", name, err)
	}
	retention := stream.CachedInfo().Config.Retention
	if retention == jetstream.LimitsPolicy {
		return stream, nil
	}
	remedy := "replace the stream, or use a durable consumer of another client" // the server cannot change a work queue
	if retention == jetstream.InterestPolicy {
		remedy = "run: nats stream edit " + name + " --retention limits"
	}
	return nil, fatalError{fmt.Errorf("stream %s needs limits retention: with %v retention it would delete messages before they are handled; %s",
		name, retention, remedy)}
}

// hasMessage reports whether a stream has a message of the subject at or after a sequence. It asks the stream's leader: GetMsg may ask a
// replica that is behind.
func hasMessage(ctx context.Context, js jetstream.JetStream, stream, subject string, from int64) (bool, error) {
	prefix := jetstream.DefaultAPIPrefix
	if options := js.Options(); options.Domain != "" {
		prefix = "$JS." + options.Domain + ".API."
	} else if options.APIPrefix != "" {
		prefix = strings.TrimSuffix(options.APIPrefix, ".") + "."
	}
	request, err := json.Marshal(map[string]any{"seq": from, "next_by_subj": subject})
	if err != nil {
		return false, err
	}
	reply, err := js.Conn().RequestWithContext(ctx, prefix+"STREAM.MSG.GET."+stream, request)
	var answer struct{ Error *jetstream.APIError }
	if err == nil {
		err = json.Unmarshal(reply.Data, &answer)
	}
	if err == nil && answer.Error != nil && answer.Error.ErrorCode != jetstream.JSErrCodeMessageNotFound {
		err = answer.Error
	}
	if err != nil {
		return false, fmt.Errorf("look for the next message: %w", err)
	}
	return answer.Error == nil, nil
}
