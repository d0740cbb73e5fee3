package config

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
)

const beforeRegistry = "databases: [{name: a, dsn: host=localhost, slot: s, publication: p, outbox: [{table: t}]}]\nkafka: {brokers: ['h:1'], schema_registry: "

func TestHeadersGoToTheRegistryOnly(t *testing.T) {
	seen := make(chan string, 2)
	note := func(_ http.ResponseWriter, r *http.Request) {
		seen <- r.Header.Get("Target-Sr-Cluster") + " " + r.Header.Get("X-Key")
	}
	other := httptest.NewServer(http.HandlerFunc(note))
	defer other.Close()
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		note(w, r)
		http.Redirect(w, r, other.URL, http.StatusFound)
	}))
	defer registry.Close()
	file := write(t, "key", "hunter2\n")
	config := parse(t, fmt.Sprintf("%s{url: %q, headers: {target-sr-cluster: hunter1}, header_files: {x-key: %q}}}", beforeRegistry, registry.URL, file))
	r := config.Kafka.SchemaRegistry
	for _, want := range []string{"hunter1 hunter2", "hunter1 rotated"} {
		client, _, err := r.Load()
		if err != nil {
			t.Fatal(err)
		}
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, registry.URL+"/subjects", nil)
		answer, err := client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		_ = answer.Body.Close()
		if got, redirected := <-seen, <-seen; got != want || redirected != " " {
			t.Errorf("the registry got %q and the other server %q, want %q and nothing", got, redirected, want)
		}
		if err := os.WriteFile(file, []byte("rotated"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	encoded, err := json.Marshal(config)
	if shown := fmt.Sprintf("%+v %#v %v %s", config, config, r.Headers, encoded); err != nil || strings.Contains(shown, "hunter") {
		t.Errorf("%v: %s", err, shown)
	}
}

func TestErrorsOfHeaders(t *testing.T) {
	for keys, want := range map[string]string{
		`headers: {"X-Key: hunter2": a}`:                                   "not the name of an HTTP header",
		`headers: {a: "hunter2\nb: c"}`:                                    "headers.a must give one line",
		`headers: {A: hunter2, a: hunter2}`:                                "set already",
		`headers: {host: hunter2}`:                                         "must be left out",
		`headers: hunter2`:                                                 "must be a mapping",
		`header_files: {a: hunter2}`:                                       "header_files.a names a file that cannot be read",
		`headers: {authorization: hunter2}, username: u, password: secret`: "must not be set together",
	} {
		if got := errorsOf(t, beforeRegistry+"{url: 'https://r', "+keys+"}}"); !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %q, want %q", keys, got, want)
		}
	}
	if got := parse(t, beforeRegistry+"{url: 'http://r', headers: {a: b}}}").Warnings(); !strings.Contains(fmt.Sprint(got), "url has no TLS") {
		t.Errorf("got the warnings %q", got)
	}
}
