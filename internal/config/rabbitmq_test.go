package config

import (
	"fmt"
	"strings"
	"testing"
)

const rabbitPassword = "s3cr3t"

// withRabbit returns a configuration with these keys of sink.rabbitmq, and of an outbox table.
func withRabbit(keys, table string) string {
	return "databases: [{name: a, dsn: host=localhost, slot: s, publication: p, outbox: [{table: t, " + table + "}]}]\nsink: {rabbitmq: {" + keys + "}}\n"
}

func TestRabbitLogin(t *testing.T) {
	for url, want := range map[string]string{
		"amqps://u:p,q@a, [::1]:2,c/v,w": "a:5671,[::1]:2,c:5671 v,w u p,q true",
		"amqp://h":                       "h:5672 / guest guest false",
		"amqp://u:p%2F%40@h:1/":          "h:1 / u p/@ false",
		"amqps://u:p@[::1]/%2F":          "[::1]:5671 / u p true",
		"amqp://u:p@h/shop%2Forders\n":   "h:5672 shop/orders u p false",
	} {
		for _, r := range []RabbitMQ{{URL: Secret(url)}, {URLFile: write(t, "url", url)}} {
			l, err := r.Load()
			if got := fmt.Sprintln(l.Addr, l.VHost, l.User, l.Password.Reveal(), l.TLS != nil); err != nil || got != want+"\n" {
				t.Errorf("%s: got %s and %v, want %s", url, got, err, want)
			}
		}
	}
}

func TestEachRabbitNodeIsVerifiedByItsOwnName(t *testing.T) {
	for name, want := range map[string]string{"": "a b", "n": "n n"} {
		login, err := RabbitMQ{URL: "amqps://a,b:1", ServerName: name}.Load()
		if err != nil {
			t.Fatal(err)
		}
		nodes := login.Nodes()
		if got := nodes[0].TLS.ServerName + " " + nodes[1].TLS.ServerName; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestRabbitKeepsItsStateInPostgres(t *testing.T) {
	c := parse(t, withRabbit("url: 'amqp://u:"+rabbitPassword+"@h'", "on_poison: dead_letter"))
	if c.State.Store != StorePostgres || c.Checkpoint.Topic != "" || c.Sink.Name() != "RabbitMQ" {
		t.Errorf("got the store %q, the topic %q and the name %q", c.State.Store, c.Checkpoint.Topic, c.Sink.Name())
	}
	if all := fmt.Sprintf("%#v %q", c, c.Warnings()); !strings.Contains(all, "sink.rabbitmq has no TLS") || strings.Contains(all, rabbitPassword) {
		t.Errorf("got %s, want a warning and no password", all)
	}
}

func TestRabbitErrors(t *testing.T) {
	hermetic(t)
	const url = "url: 'amqp://u:" + rabbitPassword + "@h'"
	for _, test := range []struct{ text, want string }{
		{withRabbit("exchange: e", ""), "sink.rabbitmq.url is required, unless url_file is set"},
		{withRabbit(url+", url_file: f", ""), "sink.rabbitmq.url_file must not be set together with url"},
		{withRabbit("url_file: 'amqp://u:"+rabbitPassword+"@h'", ""), "sink.rabbitmq.url_file names a file that cannot be read"},
		{withRabbit("url: 'http://u:"+rabbitPassword+"@h'", ""), "sink.rabbitmq.url must give one URL"},
		{withRabbit("url: 'amqp://u:1/"+rabbitPassword+"@h'", ""), "%2F for /"},
		{withRabbit("url: 'amqp://u:1#"+rabbitPassword+"@h'", ""), "must give one URL"},
		{withRabbit("url: 'amqp://a,'", ""), "must give one URL"},
		{withRabbit("url: 'amqp://a,amqp://u:"+rabbitPassword+"@b'", ""), "HOST1:5672,HOST2:5672"},
		{withRabbit("url: 'amqps://h?cacertfile=f'", ""), "without parameters"},
		{withRabbit(url+", ca_file: f", ""), "must begin with amqps://"},
		{withRabbit("url: 'amqps://h', cert_file: f", ""), "sink.rabbitmq.key_file is required with cert_file"},
		{withRabbit(url+", exchange: 'a*'", ""), "sink.rabbitmq.exchange must be"},
		{withRabbit(url+", exchange: '{type'", ""), "sink.rabbitmq.exchange must have placeholders"},
		{withRabbit(url+", exchange: '{aggregatetype}'", "topic: t, columns: {aggregatetype: ''}"), "must not have {aggregatetype}"},
		{withRabbit(url, "properties: {user_id: c}"), "is no property that a column can set"},
		{withRabbit(url, "typed_headers: true"), "needs columns.headers"},
		{withRabbit("", "typed_headers: true") + "kafka: {brokers: ['h:1']}\n", "typed_headers must be left out with Kafka"},
		{withRabbit("}, nats: {url: 'nats://h'", "properties: {priority: p}"), "properties must be left out with NATS"},
		{withRabbit(url+", confirm_timeout: 0s", ""), "must be from 1s to 10m"},
		{withRabbit(url, "columns: {partition: p}"), "RabbitMQ has no partitions"},
		{withRabbit(url, "headers: {CC: c}"), "headers.CC must have another name"},
		{withRabbit(url, "headers: {walferry-key: c}"), "headers.walferry-key must have another name"},
		{withRabbit(url, "") + "delivery: exactly_once\n", "RabbitMQ cannot commit events and checkpoints together"},
		{withRabbit(url, "") + "kafka: {compression: zstd}\n", "where it has no effect"},
	} {
		if got := errorsOf(t, test.text); !strings.Contains(got, test.want) || strings.Contains(got, rabbitPassword) {
			t.Errorf("%sgot %s, want %s", test.text, got, test.want)
		}
	}
}

func FuzzRabbitURL(f *testing.F) {
	f.Add("amqps://u:p%2F@h:1/v")
	f.Add("amqp://u:1/p@h")
	f.Add("amqp://u:p@a:1,[::1]/v")
	f.Fuzz(func(t *testing.T, text string) {
		login, err := parseRabbitURL(text, false)
		if err == nil && (login.User == "" || login.VHost == "" || len(login.VHost) > MaxShortString || strings.ContainsAny(login.Addr, "@/")) {
			t.Errorf("%q gives %+v", text, login)
		}
	})
}
