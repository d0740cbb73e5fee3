package config

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
)

const webhookSecret = "whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"

func parseWebhook(section, table string) (*Config, error) {
	text := fmt.Sprintf("databases: [{name: a, dsn: 'postgres://u@h/d', slot: s, publication: p, outbox: [{%stable: t}]}]\nsink:\n  webhook: %s", table, section)
	return Parse("w.yaml", []byte(strings.ReplaceAll(text, "VALID", "url: 'https://h/s3cret', secret: "+webhookSecret)), noEnv)
}

func TestWebhookMistakes(t *testing.T) {
	hermetic(t)
	for _, test := range []struct{ section, table, want string }{
		{"{secret: s3cret}", "", "sink.webhook.url is required"},
		{"https://h/s3cret", "", "sink.webhook must be a mapping"},
		{"{url: 'https://h'}", "", "sink.webhook.secret is required"},
		{"{url: 'https://h', secret: s3cret}", "", "24 to 64 bytes"},
		{"{url: 'https://h', secret: " + webhookSecret + " s3cret}", "", "24 to 64 bytes"},
		{"{url: 'https://u:s3cret@h'}", "", "without user and password: send them with headers: {Authorization"},
		{"{url: 'https://h/s3cret/{topic}'}", "", "no placeholders"},
		{"[{VALID, concurrency: 0}]", "", "sink.webhook[0].concurrency must be from 1"},
		{"[{VALID}, {VALID, topics: a.*}]", "", "sink.webhook[0] takes them"},
		{"{VALID, headers: {webhook-id: s3cret}}", "", "walferry sets it"},
		{"{VALID, oauth: {token_url: 'https://h'}}", "", "sink.webhook.oauth.client_id is required"},
		{"{VALID}", "headers: {Authorization: c}, ", "must have another name"},
		{"{VALID}", "headers: {'a b': c}, ", "must have another name"},
	} {
		if _, err := parseWebhook(test.section, test.table); err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s %s: got %v, want %q and no secret", test.section, test.table, err, test.want)
		}
	}
}

// An endpoint has required keys, so the example shows it in comments.
func TestExampleShowsAWebhookWithItsDefaults(t *testing.T) {
	hermetic(t)
	text, err := os.ReadFile("../../walferry.example.yaml")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n  webhook:")
	section, _, _ = strings.Cut(section, "\n  # Standard or FIFO queues")
	c, err := parseWebhook(strings.NewReplacer("\n  #", "\n   ", "${SECRET}", webhookSecret).Replace(section), "")
	if err != nil {
		t.Fatal(err)
	}
	if got := Changed(defaults[Webhook](), (*c.Sink.Webhook)[0]); !slices.Equal(got, []string{"url", "topics", "secret"}) {
		t.Errorf("these differ from their defaults: %v", got)
	}
	for _, f := range fields(reflect.ValueOf(Webhook{})) {
		if !strings.Contains(section, " "+f.key+":") {
			t.Errorf("the example does not show %s", f.key)
		}
	}
}
