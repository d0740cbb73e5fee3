package rights_test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

// The trigger of docs/guides/records.md needs no superuser, and its writer needs no right on the outbox.
func TestTriggerReshapesEvents(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(repo.Path("docs/guides/records.md"))
	if err != nil {
		t.Fatal(err)
	}
	recipe := regexp.MustCompile("(?s)## Reshape events with a trigger\n.*?```sql\n(.*?)```.*?`(columns: .*?)`").FindStringSubmatch(string(page))
	if recipe == nil {
		t.Fatal("the page has no recipe")
	}
	for _, source := range []site.Source{site.WAL, site.Polling} {
		t.Run(source.Name, func(t *testing.T) {
			t.Parallel()
			s := site.New(t)
			d := &site.Deployment{Site: s, Source: source, Broker: brokers.Kafka(s)}
			d.SetUp()
			d.Exec(fmt.Sprintf(`CREATE ROLE %[1]s_owner; CREATE ROLE %[1]s_writer;
				GRANT CREATE ON SCHEMA public TO %[1]s_owner; ALTER TABLE outbox OWNER TO %[1]s_owner;
				CREATE SCHEMA eventuate AUTHORIZATION %[1]s_owner CREATE TABLE message (id varchar, destination text, headers text, payload text);
				GRANT USAGE ON SCHEMA eventuate TO %[1]s_writer; GRANT INSERT, DELETE ON eventuate.message TO %[1]s_writer`, d.Name))
			d.Exec("SET LOCAL ROLE " + d.Name + "_owner;" + recipe[1])
			d.Use(site.Keys{Table: recipe[2]})

			d.Exec("SET LOCAL ROLE " + d.Name + `_writer; SET LOCAL search_path = eventuate;
				INSERT INTO message VALUES ('m1', 'internal', '{}', '1'), ('m2', 'shop.Order', '{"PARTITION_ID":"42"}', '2'), ('m3', 'mail', '{}', '3');
				DELETE FROM message`)
			bridge := d.Run()
			site.Await(t, "two events", func() error {
				if n := len(d.Broker.Messages()); n < 2 {
					return fmt.Errorf("got %d", n)
				}
				return nil
			})
			bridge.Stop()

			var got []string
			for _, m := range d.Broker.Messages() {
				got = append(got, fmt.Sprintf("%s key=%s origin=%s %s", m.Topic, m.Key, m.Headers["origin"], m.Value))
			}
			slices.Sort(got)
			want := []string{
				d.Name + `.mail key=m3 origin=shop {"payload" : "3", "headers" : {}}`,
				d.Name + `.orders key=42 origin=shop {"payload" : "2", "headers" : {"PARTITION_ID":"42"}}`,
			}
			if !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}
