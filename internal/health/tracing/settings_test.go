package tracing

import (
	"strings"
	"testing"
)

// nowhere is an endpoint for tests that start no Tracer.
const nowhere = "OTEL_EXPORTER_OTLP_ENDPOINT=http://collector.invalid:4318"

func settingsOf(variables ...string) (*Settings, error) {
	env := map[string]string{}
	for _, v := range variables {
		name, value, _ := strings.Cut(v, "=")
		env[name] = value
	}
	return FromEnvironment(func(name string) string { return env[name] }, "run", "v1")
}

func TestTracesAreOff(t *testing.T) {
	for _, env := range [][]string{
		{},
		{"OTEL_SERVICE_NAME=a", "OTEL_EXPORTER_OTLP_PROTOCOL=grpc", "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT=http://collector.invalid"},
		{nowhere, "OTEL_SDK_DISABLED=TRUE", "OTEL_TRACES_SAMPLER=wrong"},
		{nowhere, "OTEL_TRACES_EXPORTER=none"},
	} {
		if s, err := settingsOf(env...); s != nil || err != nil {
			t.Errorf("%q: got %v and %v, want no traces", env, s, err)
		}
	}
}

func TestEndpoint(t *testing.T) {
	for variable, want := range map[string]string{
		"OTEL_SDK_DISABLED=false":                                  "http://collector.invalid:4318/v1/traces",
		"OTEL_EXPORTER_OTLP_ENDPOINT=https://a.invalid/otlp/":      "https://a.invalid/otlp/v1/traces",
		"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=https://b.invalid/own": "https://b.invalid/own",
	} {
		if s, err := settingsOf(nowhere, variable); err != nil || s.endpoint.String() != want {
			t.Errorf("%s: got %v and %v, want %s", variable, s, err, want)
		}
	}
}

func TestMistakesAreNamedWithoutSecrets(t *testing.T) {
	for _, variable := range []string{
		"OTEL_EXPORTER_OTLP_PROTOCOL=grpc",
		"OTEL_EXPORTER_OTLP_TRACES_PROTOCOL=http/json",
		"OTEL_TRACES_EXPORTER=zipkin",
		"OTEL_EXPORTER_OTLP_ENDPOINT=user:hunter2@collector.invalid:4317",
		"OTEL_EXPORTER_OTLP_ENDPOINT=",
		"OTEL_EXPORTER_OTLP_HEADERS=Bearer hunter2",
		"OTEL_EXPORTER_OTLP_HEADERS=key=hunter2%",
		"OTEL_EXPORTER_OTLP_HEADERS=key: hunter2=",
		"OTEL_EXPORTER_OTLP_HEADERS=key=hunter2%0A",
		"OTEL_EXPORTER_OTLP_CERTIFICATE=hunter2",
		"OTEL_EXPORTER_OTLP_CLIENT_KEY=hunter2",
		"OTEL_EXPORTER_OTLP_COMPRESSION=zstd",
		"OTEL_EXPORTER_OTLP_TIMEOUT=10s",
		"OTEL_BSP_MAX_QUEUE_SIZE=0",
		"OTEL_TRACES_SAMPLER=jaeger_remote",
		"OTEL_TRACES_SAMPLER_ARG=1%",
		"OTEL_TRACES_SAMPLER_ARG=NaN",
		"OTEL_RESOURCE_ATTRIBUTES=production",
	} {
		name, _, _ := strings.Cut(variable, "=")
		_, err := settingsOf(nowhere, "OTEL_TRACES_EXPORTER=otlp", "OTEL_TRACES_SAMPLER=traceidratio", variable)
		if err == nil || !strings.Contains(err.Error(), name) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want an error that names the variable, and no secret", variable, err)
		}
	}
}

func TestDefaultsReplaceWhatTheyCan(t *testing.T) {
	for variable, want := range map[string]struct{ traces, warns bool }{
		"OTEL_EXPORTER_OTLP_TIMEOUT=0":                  {true, false},
		"OTEL_EXPORTER_OTLP_TIMEOUT=-1":                 {true, true},
		"OTEL_TRACES_SAMPLER=parentbased_jaeger_remote": {true, true},
		"OTEL_TRACES_EXPORTER=console, otlp":            {true, true},
		"OTEL_TRACES_EXPORTER=console":                  {false, true},
		"OTEL_EXPORTER_OTLP_PROTOCOL=grpc":              {false, true},
		"OTEL_EXPORTER_OTLP_CERTIFICATE=missing":        {false, true},
	} {
		s, err := settingsOf(nowhere, variable)
		if (s != nil) != want.traces || (err != nil) != want.warns || s != nil && !s.sampler.follow {
			t.Errorf("%s: got %+v and %v, want %+v", variable, s, err, want)
		}
	}
}

func FuzzEnvironment(f *testing.F) {
	f.Add("http://collector.invalid", "a=1, b=x%20y,", "0.5")
	f.Add("https://u:p@[::1]:1/%2f?x", "=%", "1e9")
	f.Fuzz(func(t *testing.T, endpoint, pairs, number string) {
		s, _ := settingsOf("OTEL_EXPORTER_OTLP_ENDPOINT="+endpoint, "OTEL_EXPORTER_OTLP_HEADERS="+pairs, "OTEL_RESOURCE_ATTRIBUTES="+pairs,
			"OTEL_TRACES_SAMPLER=traceidratio", "OTEL_TRACES_SAMPLER_ARG="+number)
		if s != nil && (s.endpoint.Host == "" || len(s.sampler.below) > 16 || s.resource["service.name"] == "") {
			t.Errorf("got %+v, want a host, a ratio up to 1 and a service", s)
		}
	})
}
