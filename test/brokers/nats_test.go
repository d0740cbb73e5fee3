package brokers

import (
	"context"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func init() {
	kinds = append(kinds, kind{name: "nats", start: startNATS, readable: true, deduplicates: true})
}

type natsServer struct {
	*site.Site
	cluster  *servers.NATSCluster
	crashes  int
	read     map[string]uint64 // the last sequence, by stream
	messages []message
}

func startNATS(s *site.Site, breakable bool) server {
	var opts servers.NATSOptions
	if breakable {
		opts.Nodes = 3
	}
	cluster, err := servers.NATS(s.T.Context(), opts)
	s.Check(err)
	s.T.Cleanup(func() { _ = cluster.Close() })
	return &natsServer{Site: s, cluster: cluster, read: map[string]uint64{}}
}

func (n *natsServer) url() string { return n.cluster.URL() }

func (*natsServer) listen() {}

func (n *natsServer) crash() {
	node := n.cluster.Nodes[n.crashes%len(n.cluster.Nodes)]
	n.crashes++
	n.Check(node.Kill())
	n.Check(node.Start(n.T.Context()))
}

func (n *natsServer) received() []message {
	site.Await(n.T, "the streams to be read", n.readStreams) // a stream may be electing its leader
	return n.messages
}

func (n *natsServer) readStreams() error {
	ctx, cancel := context.WithTimeout(n.T.Context(), 20*time.Second)
	defer cancel()
	conn, err := nats.Connect(n.url())
	if err != nil {
		return err
	}
	defer conn.Close()
	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}
	names := js.StreamNames(ctx)
	for name := range names.Name() {
		if strings.HasPrefix(name, "KV_") || name == "walferry_dead_letters" {
			continue
		}
		stream, err := js.Stream(ctx, name)
		if err != nil {
			return err
		}
		for ; n.read[name] < stream.CachedInfo().State.LastSeq; n.read[name]++ {
			m, err := stream.GetMsg(ctx, n.read[name]+1)
			if err != nil {
				return err
			}
			n.messages = append(n.messages, message{m.Subject, m.Header.Get("id"), m.Data})
		}
	}
	return names.Err()
}
