package database

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/route/format"
	"github.com/walferry/walferry/internal/route/schema"
)

// format adds the schema and the format of r to s, and the columns that they need to columns.
func (o Settings) format(r *config.Routing, columns *decode.Columns, s *route.Source) {
	if r.Schema.Type != "" {
		cfg := o.Schema(r.Schema)
		if cfg.UsesType() {
			columns.Need(r.Columns[decode.RoleType])
		}
		if o.Offline {
			cfg.Connect, s.Steps = nil, append(s.Steps, func(context.Context, *route.Message, *decode.Event) error {
				o.Log.Warn().Msg("the schema registry is not asked: the subject is not checked, and a schema ID or message index that walferry adds is 0")
				return nil
			})
		}
		s.Steps = append(s.Steps, cfg.Step())
	}
	switch r.Format {
	case config.Payload:
		if r.ContentType != "" {
			s.Steps = append(s.Steps, format.ContentType(r.ContentType))
		}
	case config.Envelope:
		s.Format = format.Envelope(r.ContentType)
	case config.CloudEventsBinary, config.CloudEventsStructured:
		columns.Need(r.Columns[decode.RoleType])
		source := "/" + o.Database.Name + format.TablePath
		s.Format = format.CloudEvents(r.Format == config.CloudEventsStructured, cmp.Or(r.CloudEventsSource, source), r.ContentType)
	}
}

// Schema returns the settings for payloads that have the schema s. It connects to nothing.
func (o Settings) Schema(s config.Schema) schema.Config {
	return schema.Config{Protobuf: s.IsProtobuf(), Subject: s.Subject, Version: s.Version, Message: s.Message, Framed: s.Framed, Connect: o.registry}
}

func (o Settings) registry() (*sr.Client, error) {
	r := &o.Kafka.SchemaRegistry
	client, secret, err := r.Load()
	if err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	auth := sr.BearerToken(secret) // an empty token is not sent
	if r.Username != "" {
		auth = sr.BasicAuth(r.Username, secret)
	}
	return sr.NewClient(sr.URLs(r.URL), sr.HTTPClient(client), sr.UserAgent("walferry"), auth)
}
