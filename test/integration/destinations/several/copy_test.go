package several

import (
	"errors"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestNoAdviceForACopyTouchesTheOriginal(t *testing.T) {
	t.Parallel()
	for _, source := range []site.Source{site.WAL, site.Polling, site.Marking} {
		t.Run(source.Name, func(t *testing.T) {
			t.Parallel()
			deploy := func() *site.Deployment {
				s := site.New(t)
				return &site.Deployment{Site: s, Source: source, Broker: brokers.Webhook(s)}
			}
			production, staging := deploy(), deploy()
			production.SetUp()
			p := production.Run()
			production.Write("a1")
			production.Expect("a1")
			p.Stop()
			production.Exec("DROP DATABASE " + staging.Name)
			production.Exec("CREATE DATABASE " + staging.Name + " TEMPLATE " + production.Name)

			follow := func(said string) {
				t.Helper()
				sql := regexp.MustCompile("`(DELETE [^`]*)`").FindStringSubmatch(said)
				if sql == nil || strings.Contains(said, "walferry drop") {
					t.Fatalf("want SQL for the copy, and no drop:\n%s", said)
				}
				staging.Exec(sql[1])
			}
			const repair = "repair --yes --no-backfill"
			staging.Use()
			if source == site.Marking {
				staging.Do(1, "init")
				staging.Do(1, repair)
				follow(staging.Said())
			}
			offer := staging.Do(0, repair)
			staging.Run()
			staging.Write("b1")
			staging.Expect("b1")
			staging.AwaitDo(0, "prune --keep 1ms", "another walferry still needs")
			staging.AwaitDo(0, "status")
			if said := staging.Said(); regexp.MustCompile(`walferry drop|pg_drop_replication_slot\('` + production.Name).MatchString(said) {
				t.Errorf("a command advises to drop the original:\n%s", said)
			}
			follow(offer)
			site.Await(t, "the deletion", func() error {
				said := staging.Do(0, "prune --keep 1ms")
				if staging.Query("SELECT count(*) FROM outbox WHERE aggregateid = 'b'") != "0" {
					return errors.New(said)
				}
				return nil
			})
			doctor := staging.Start("doctor")
			doctor.Wait()
			if strings.Contains(doctor.Output(), "poller "+production.Name) {
				t.Errorf("doctor still finds the original's poller:\n%s", doctor.Output())
			}

			production.Run()
			production.Write("a2")
			production.Expect("a1 a2")
		})
	}
}
