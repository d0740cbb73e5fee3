package config

import (
	"mime"
	"net/http"
	"net/url"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route/format"
)

// The values of [Routing.Format].
const (
	Payload               = "payload"
	Envelope              = "envelope"
	CloudEventsBinary     = "cloudevents_binary"
	CloudEventsStructured = "cloudevents_structured"
)

// Schema says which schemas of [Kafka.SchemaRegistry] the encoded payloads of a source have.
type Schema struct {
	// Type is avro or protobuf. Default "": the registry is not used.
	Type string `yaml:"type" enum:"avro|protobuf"`
	// Subject is the subject of the schemas, with the placeholders {topic} and {type}. Default {topic}-value.
	Subject string `yaml:"subject" default:"{topic}-value"`
	// Version is the version of the subject for events that have none in their version column. Default 0: none.
	Version int `yaml:"version" default:"0"`
	// Message is the name of the Protobuf message, with the placeholder {type}. Default "": the only message of the schema.
	Message string `yaml:"message"`
	// Framed says that the payloads begin with their schema ID already. It is then checked against the subject. Default false.
	Framed bool `yaml:"framed" default:"false"`
}

// IsProtobuf reports whether the payloads are Protobuf.
func (s Schema) IsProtobuf() bool { return s.Type == "protobuf" }

// SchemaRegistry is a server with the API of Confluent's Schema Registry. walferry only reads from it.
type SchemaRegistry struct {
	URL string `yaml:"url"`
	// Username turns on HTTP basic authentication, with exactly one of Password and PasswordFile.
	Username     string `yaml:"username"`
	Password     Secret `yaml:"password"`
	PasswordFile string `yaml:"password_file"`
	// TokenFile holds a bearer token, instead of Username.
	TokenFile string `yaml:"token_file"`
	// Headers are sent with each request, and so is the content of each file in HeaderFiles. The keys are names of HTTP headers.
	Headers     *Secrets `yaml:"headers"`
	HeaderFiles *Secrets `yaml:"header_files"`
	// CAFile, CertFile and KeyFile are as in [TLS], for a URL with https.
	CAFile   string `yaml:"ca_file"`
	CertFile string `yaml:"cert_file"`
	KeyFile  string `yaml:"key_file"`
}

const registryPath = "kafka.schema_registry"

// Load returns an HTTP client for the registry, and the password or the token, if any. It reads the files on every call.
func (r *SchemaRegistry) Load() (client *http.Client, secret string, err error) {
	switch secret = r.Password.Reveal(); {
	case r.PasswordFile != "":
		secret, err = readSecret(registryPath+".password_file", r.PasswordFile)
	case r.TokenFile != "":
		secret, err = readToken(registryPath+".token_file", r.TokenFile)
	}
	var header http.Header
	if err == nil {
		header, err = r.headers()
	}
	if err == nil {
		client, err = httpClient(registryPath, TLS{CAFile: r.CAFile, CertFile: r.CertFile, KeyFile: r.KeyFile})
	}
	if err == nil {
		client.Transport = withHeaders{client.Transport, r.URL, header}
	}
	return client, secret, err
}

func (d *document) registry(r *SchemaRegistry) {
	if *r == (SchemaRegistry{}) {
		return
	}
	d.url(registryPath+".url", r.URL, r.Username+r.TokenFile != "" || r.Headers != nil || r.HeaderFiles != nil, r.CAFile+r.CertFile != "")
	switch {
	case r.Username != "" && r.TokenFile != "":
		d.errorf(registryPath+".token_file", "must not be set together with username")
	case r.Username != "":
		d.oneOf(registryPath, "password", r.Password != "", "password_file", r.PasswordFile != "")
	case r.Password != "" || r.PasswordFile != "":
		d.errorf(registryPath+".username", "is required with a password")
	}
	_, _, err := r.Load()
	d.unusable(err)
}

// format checks the options that decide what the value of a record looks like.
func (d routingRules) format(path string, r *Routing, table bool) {
	if r.ContentType != "" {
		name, _, err := mime.ParseMediaType(r.ContentType)
		d.must(err == nil && strings.Contains(name, "/") && !strings.HasPrefix(name, "application/cloudevents"), path+".content_type",
			"be the media type of the payloads, such as application/json")
	}
	at := path + ".cloudevents_source"
	if r.Format != CloudEventsBinary && r.Format != CloudEventsStructured {
		d.must(r.CloudEventsSource == "", at, "be left out with format: %s", r.Format)
		return
	}
	if r.CloudEventsSource != "" {
		source := format.Source(r.CloudEventsSource, "a b", "a b") // any name must give a valid URI
		_, err := url.Parse(source)
		d.must(err == nil && consistsOf(strings.ToLower(source), lower+digits+"-._~:/?#[]@!$&'()*+,;=%"), at,
			"be a URI reference such as /shop/orders, whose path may have {table.schema} and {table.name}")
		d.must(table || source == r.CloudEventsSource, at, "have no {table.…} for logical messages")
	}
	if r.Columns[decode.RoleType] == "" {
		d.errorf(path+".columns.type", "is required for CloudEvents")
	}
	for name := range r.Headers {
		if !format.AllowsHeader(name) {
			d.errorf(path+".headers."+name, "must have another name: the format sets it, or it has other characters than a-z and 0-9 after ce_")
		}
	}
}

func (d routingRules) schema(path string, c *Config, r *Routing) {
	s, at := r.Schema, path+".schema"
	if s.Type == "" {
		if s != defaults[Schema]() {
			d.errorf(at+".type", "is required for the other keys of schema to have an effect")
		}
		return
	}
	if c.Kafka.SchemaRegistry.URL == "" {
		d.errorf(at+".type", "needs %s", d.written("kafka.schema_registry.url"))
	}
	d.must(r.Format == Payload || r.Format == CloudEventsBinary, path+".format", "be payload or cloudevents_binary with a schema")
	d.must(r.Tombstones != "never", path+".tombstones", "be on_null or on_empty with a schema")
	subject := strings.NewReplacer("{topic}", "x", "{type}", "x").Replace(s.Subject)
	d.must(strings.Trim(subject, ".") != "" && !strings.ContainsAny(subject, "{}*"), at+".subject", "be a subject, which may have {topic} and {type}")
	d.must(!strings.ContainsAny(strings.ReplaceAll(s.Message, "{type}", ""), "{}"), at+".message", "be the name of a message, which may have {type}")
	d.must(s.Message == "" || s.IsProtobuf() && !s.Framed, at+".message", "be left out with avro, and with framed: true")
	d.must(s.Version == 0 || !s.Framed, at+".version", "be left out with framed: true")
	if !s.Framed && s.Version == 0 && r.Columns[decode.Role("version")] == "" {
		d.errorf(at+".version", "is required, unless columns.version is set or framed is true: a payload needs the ID of the schema that it was written with")
	}
	if strings.Contains(s.Subject+s.Message, "{type}") && r.Columns[decode.RoleType] == "" {
		d.errorf(path+".columns.type", "is required for {type} in schema")
	}
}

// headers returns Headers, and what HeaderFiles hold now.
func (r *SchemaRegistry) headers() (http.Header, error) {
	return readHeaders(registryPath, r.Headers, r.HeaderFiles, func(name string) string {
		if name == "Authorization" && r.Username+r.TokenFile != "" {
			return "must not be set together with username or token_file"
		}
		return ""
	})
}
