// Package addresses tests that one answering address in a list is enough.
package addresses

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

func ofBroker(d *site.Deployment) string { return d.Broker.Address() }

func ofPostgres(d *site.Deployment) string { return d.DSN }

func TestKafka(t *testing.T) { tryList(t, site.WAL, brokers.Kafka, ofBroker, ",", 1) }

func TestNATS(t *testing.T) { tryList(t, site.WAL, brokers.JetStream, ofBroker, ",nats://", 0) }

func TestPostgres(t *testing.T) { tryList(t, site.WAL, brokers.File, ofPostgres, ",", 0) }

func TestPostgresWithPolling(t *testing.T) {
	tryList(t, site.Polling, brokers.File, ofPostgres, ",", 0)
}

// tryList puts two dead addresses before that of a server, and uses the deployment. doctorCode is 1 where releases have warned of a dead address.
func tryList(t *testing.T, source site.Source, broker func(*site.Site) site.Broker, url func(*site.Deployment) string, separator string, doctorCode int) {
	t.Parallel()
	for name, dead := range map[string]func(testing.TB) string{"refusing": servers.HeldAddr, "dropping": servers.DroppingAddr, "silent": servers.SilentAddr} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site.New(t)
			d := &site.Deployment{Site: s, Source: source, Broker: broker(s)}
			d.Use()
			live := regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(url(d))
			list := []string{dead(t), dead(t), live}
			file, err := os.ReadFile(d.Path)
			d.Check(err)
			d.Configure(strings.ReplaceAll(string(file), live, strings.Join(list, separator)))

			d.Do(0, "init")
			d.Broker.Listen()
			p := d.Run()
			d.Write("a1")
			d.Expect("a1")
			site.Await(t, "the verdict", func() error {
				if status := fmt.Sprint(p.Status()); !strings.Contains(status, "flowing") {
					return fmt.Errorf("got %s", status)
				}
				return nil
			})
			said := d.Do(0, "status", "flowing") + d.Do(0, "dlq list") + d.Do(0, "pause") + d.Do(0, "resume")
			d.Write("a2")
			d.Expect("a1 a2")
			doctor := d.Start("doctor")
			doctor.Exit(doctorCode)
			hasErrors := regexp.MustCompile(`(?m)^ +error `).MatchString(doctor.Stdout())
			namesBoth := strings.Contains(doctor.Stdout(), list[0]) && strings.Contains(doctor.Stdout(), list[1])
			if hasErrors || !namesBoth {
				t.Errorf("doctor says\n%s\nwant no errors, and the addresses %s", doctor.Stdout(), list[:2])
			}
			p.Stop()
			said += p.Output()
			if strings.Contains(said, "session failed") || strings.Contains(said, "deadline exceeded") {
				t.Errorf("something has failed:\n%s", said)
			}
		})
	}
}
