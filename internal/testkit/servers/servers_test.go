package servers

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestFromEnv(t *testing.T) {
	tests := []struct {
		value string
		want  []string
	}{
		{"", nil},
		{" , ", nil},
		{"a:1", []string{"a:1"}},
		{"a:1, b:2,", []string{"a:1", "b:2"}},
	}
	for _, test := range tests {
		t.Setenv("WALFERRY_TEST_POSTGRES", test.value)
		t.Setenv("WALFERRY_TEST_KAFKA", test.value)
		if got := PostgresFromEnv(); !slices.Equal(got, test.want) {
			t.Errorf("PostgresFromEnv with %q: got %q, want %q", test.value, got, test.want)
		}
		if got := KafkaFromEnv(); !slices.Equal(got, test.want) {
			t.Errorf("KafkaFromEnv with %q: got %q, want %q", test.value, got, test.want)
		}
	}
}

// A repository without fetched servers says how to get them.
func TestMissingServers(t *testing.T) {
	repository := t.TempDir()
	pom := filepath.Join(repository, "test", "servers", "pom.xml")
	if err := os.MkdirAll(filepath.Dir(pom), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(pom, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	t.Chdir(filepath.Dir(pom))
	_, postgresErr := Postgres(t.Context(), "17", PostgresOptions{})
	_, kafkaErr := Kafka(t.Context(), KafkaOptions{})
	for _, err := range []error{postgresErr, kafkaErr} {
		if err == nil || !strings.Contains(err.Error(), "make servers") {
			t.Errorf("got error %v, want a hint to run make servers", err)
		}
	}
	t.Chdir("/")
	if _, err := Kafka(t.Context(), KafkaOptions{}); err == nil || !strings.Contains(err.Error(), "not inside the repository") {
		t.Errorf("got error %v, want that the working directory is outside", err)
	}
}
