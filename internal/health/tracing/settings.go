package tracing

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/walferry/walferry/internal/config/input"
)

// Settings say which spans go where.
type Settings struct {
	endpoint       *url.URL
	headers        http.Header
	tls            *tls.Config
	gzip           bool
	timeout, delay time.Duration
	queue, batch   int // in events, each with up to two spans
	sampler        sampler
	resource       map[string]string
	command        string
	version        string
}

// environment reads variables, and collects what is wrong with them.
type environment struct {
	getenv func(string) string
	errs   []error
}

// FromEnvironment reads the OTEL_* variables, for a command and a version of walferry. It returns nil if they do not
// ask for traces. The error names the values that it cannot use. The settings then have defaults in their place, or are
// nil if there is no safe default.
func FromEnvironment(getenv func(string) string, command, version string) (*Settings, error) {
	e := &environment{getenv: getenv}
	exporter := e.word("OTEL_TRACES_EXPORTER")
	endpoint := e.otlp("ENDPOINT")
	turnedOff := e.word("OTEL_SDK_DISABLED") == "true" || exporter == "none"
	notConfigured := exporter == "" && e.get(endpoint) == ""
	if turnedOff || notConfigured {
		return nil, nil
	}
	// After a mistake in one of these, spans might reach the wrong place, or go there without their protection.
	exporters := strings.Split(strings.ReplaceAll(cmp.Or(exporter, "otlp"), " ", ""), ",")
	if !slices.Contains(exporters, "otlp") {
		e.wrong("OTEL_TRACES_EXPORTER", "is %q, but walferry has only otlp and none", exporter)
	}
	if name := e.otlp("PROTOCOL"); e.word(name) != "" && e.word(name) != "http/protobuf" {
		e.wrong(name, "is %q, but walferry sends spans only by http/protobuf: set that, and the collector's port for HTTP, usually 4318", e.get(name))
	}
	s := &Settings{
		endpoint: e.endpoint(endpoint),
		tls:      e.tls(),
		headers:  e.headers(version),
		command:  command,
		version:  version,
	}
	usable := len(e.errs) == 0
	if usable && len(exporters) > 1 {
		e.wrong("OTEL_TRACES_EXPORTER", "is %q, of which walferry has only otlp", exporter)
	}
	e.tune(s)
	if len(e.errs) == 0 {
		return s, nil
	}
	if !usable {
		s = nil
	}
	return s, fmt.Errorf("%w (hint: OTEL_TRACES_EXPORTER=none turns traces off)", errors.Join(e.errs...))
}

// tune reads the variables whose defaults can take the place of a wrong value.
func (e *environment) tune(s *Settings) {
	s.gzip = e.oneOf(e.otlp("COMPRESSION"), "none", "gzip") == "gzip"
	if s.gzip {
		s.headers.Set("Content-Encoding", "gzip")
	}
	if name := e.otlp("TIMEOUT"); e.get(name) != "0" { // which means no limit
		s.timeout = time.Duration(e.number(name, 10_000)) * time.Millisecond
	}
	s.delay = time.Duration(e.number("OTEL_BSP_SCHEDULE_DELAY", 5000)) * time.Millisecond
	s.queue = (e.number("OTEL_BSP_MAX_QUEUE_SIZE", 2048) + 1) / 2
	s.batch = min(s.queue, (e.number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 512)+1)/2)
	s.sampler = e.sampler()
	s.resource = e.resource(s.version)
}

func (e *environment) get(name string) string { return strings.TrimSpace(e.getenv(name)) }

func (e *environment) word(name string) string { return strings.ToLower(e.get(name)) }

func (e *environment) wrong(name, format string, args ...any) {
	e.errs = append(e.errs, errors.New(name+" "+fmt.Sprintf(format, args...)))
}

// otlp returns the name of an exporter's variable: the one for traces if it is set, else the one for all signals.
func (e *environment) otlp(option string) string {
	if name := "OTEL_EXPORTER_OTLP_TRACES_" + option; e.get(name) != "" {
		return name
	}
	return "OTEL_EXPORTER_OTLP_" + option
}

// oneOf returns the value of a variable. The first choice is the default.
func (e *environment) oneOf(name string, choices ...string) string {
	for _, choice := range choices {
		if cmp.Or(e.word(name), choices[0]) == choice {
			return choice
		}
	}
	e.wrong(name, "is %q, but must be one of %s", e.get(name), strings.Join(choices, ", "))
	return choices[0]
}

func (e *environment) number(name string, standard int) int {
	n, err := strconv.Atoi(cmp.Or(e.get(name), strconv.Itoa(standard)))
	if err != nil || n < 1 || n > 1_000_000 {
		e.wrong(name, "is %q, but must be a whole number from 1 to 1000000", e.get(name))
		return standard
	}
	return n
}

func (e *environment) endpoint(name string) *url.URL {
	u, err := url.Parse(e.get(name))
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Hostname() == "" {
		e.wrong(name, "must be a URL such as http://collector:4318")
		return nil
	}
	if name == "OTEL_EXPORTER_OTLP_ENDPOINT" {
		return u.JoinPath("v1", "traces")
	}
	return u
}

// sampler returns the sampler for spans that have a parent, as all of ours do. So each sampler that is based on the
// parent follows the writer.
func (e *environment) sampler() sampler {
	switch e.oneOf("OTEL_TRACES_SAMPLER", "parentbased_always_on", "parentbased_always_off", "parentbased_traceidratio",
		"always_on", "always_off", "traceidratio") {
	case "always_on":
		return share(1)
	case "always_off":
		return share(0)
	case "traceidratio":
		const name = "OTEL_TRACES_SAMPLER_ARG"
		if ratio, err := strconv.ParseFloat(cmp.Or(e.get(name), "1"), 64); err == nil && ratio >= 0 && ratio <= 1 {
			return share(ratio)
		}
		e.wrong(name, "is %q, but must be a number from 0 to 1, such as 0.01", e.get(name))
	}
	return sampler{follow: true}
}

// pairs reads a list such as a=1,b=x%20y. Its errors repeat nothing of it.
func (e *environment) pairs(name string) map[string]string {
	found := map[string]string{}
	for i, pair := range strings.Split(e.get(name), ",") {
		key, escaped, ok := strings.Cut(pair, "=")
		value, err := url.PathUnescape(strings.TrimSpace(escaped))
		if key = strings.TrimSpace(key); ok && key != "" && err == nil {
			found[key] = value
		} else if ok || key != "" {
			e.wrong(name, "must be like a=1,b=2, with %%25 for a percent sign and %%2C for a comma, but its entry %d is not", i+1)
		}
	}
	return found
}

var headerName = regexp.MustCompile("^[-!#$%&'*+.^_`|~0-9A-Za-z]+$")

func (e *environment) headers(version string) http.Header {
	name := e.otlp("HEADERS")
	headers := http.Header{"User-Agent": {"walferry/" + version}}
	for key, value := range e.pairs(name) {
		if !headerName.MatchString(key) || strings.ContainsFunc(value, unicode.IsControl) {
			e.wrong(name, "has a character that an HTTP header cannot have")
		}
		headers.Set(key, value)
	}
	headers.Set("Content-Type", "application/x-protobuf")
	return headers
}

func (e *environment) resource(version string) map[string]string {
	r := e.pairs("OTEL_RESOURCE_ATTRIBUTES")
	host, _ := os.Hostname() // an empty attribute is left out
	r["service.name"] = cmp.Or(e.get("OTEL_SERVICE_NAME"), r["service.name"], "walferry")
	r["service.version"] = cmp.Or(r["service.version"], version)
	r["host.name"] = cmp.Or(r["host.name"], host)
	return r
}

func (e *environment) tls() *tls.Config {
	cfg := &tls.Config{}
	if name := e.otlp("CERTIFICATE"); e.get(name) != "" {
		cfg.RootCAs = x509.NewCertPool()
		if pem, err := input.ReadSecretFile(e.get(name)); err != nil || !cfg.RootCAs.AppendCertsFromPEM(pem) {
			e.wrong(name, "must name a readable file with certificates in PEM")
		}
	}
	if certificate, key := e.otlp("CLIENT_CERTIFICATE"), e.otlp("CLIENT_KEY"); e.get(certificate)+e.get(key) != "" {
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { // read each time: they may have been rotated
			certificatePEM, certificateErr := input.ReadSecretFile(e.get(certificate))
			keyPEM, keyErr := input.ReadSecretFile(e.get(key))
			pair, err := tls.X509KeyPair(certificatePEM, keyPEM)
			if cmp.Or(certificateErr, keyErr, err) != nil {
				return nil, fmt.Errorf("%s and %s must name readable files with a certificate and its key in PEM", certificate, key)
			}
			return &pair, nil
		}
		if _, err := cfg.GetClientCertificate(nil); err != nil {
			e.errs = append(e.errs, err)
		}
	}
	return cfg
}
