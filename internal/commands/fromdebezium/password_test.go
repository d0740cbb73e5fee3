package fromdebezium

import (
	"testing"

	"github.com/walferry/walferry/internal/config"
)

func TestAPasswordFromAVariableNeedsNoEscapes(t *testing.T) {
	r, err := Import(Input{Brokers: "kafka:9092", Connector: []byte("connector.class=io.debezium.connector.postgresql.PostgresConnector\n" +
		"database.hostname=db\ndatabase.password=${env:PW}\ntopic.prefix=shop\ntable.include.list=public.outbox\n" +
		"transforms=o\ntransforms.o.type=io.debezium.transforms.outbox.EventRouter\n")})
	if err != nil {
		t.Fatal(err)
	}
	const password = `it's\x`
	cfg, err := config.Parse("file", []byte(r.YAML), func(string) (string, bool) { return password, true })
	if err != nil {
		t.Fatal(err)
	}
	if conn, err := cfg.Databases[0].ConnConfig(); err != nil || conn.Password != password {
		t.Errorf("got %+v, %v", conn, err)
	}
}
