package memstate

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/testkit/statetest"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/file"
)

func TestConformance(t *testing.T) {
	routes := route.Config{Sources: []route.Source{{Topic: route.MustTemplate("orders")}}, MaxRecord: 1000}
	statetest.Run(t, func(t *testing.T) statetest.Place {
		out := file.Broker{Path: filepath.Join(t.TempDir(), "events")}
		database := func(name string) statetest.Database {
			store := &Store{}
			return statetest.Database{
				Name: name, Key: name, Store: store, Letters: &Letters{Store: store, Broker: out, Database: name},
				Broker: out, Sink: broker.Config{Config: sink.Config{Route: routes, MaxBuffered: 1 << 20}},
			}
		}
		return statetest.Place{Database: database("shop"), Neighbor: database("shop2"), Published: func() int {
			lines, err := os.ReadFile(out.Path)
			if err != nil {
				t.Fatal(err)
			}
			return bytes.Count(lines, []byte("\n"))
		}}
	})
}
