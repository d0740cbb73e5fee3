package kafka

import (
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// useKafkaKeys writes the smallest file, with more keys for the section kafka.
func useKafkaKeys(s *site.Site, addr, keys string) {
	s.Configure("databases: [{name: $NAME, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox, topic: $NAME.order}]}]\n" +
		"kafka: {brokers: '" + addr + "', " + keys + "}")
}

// expectCodec writes an event that shrinks well, waits for its delivery, and checks the codec of its batch.
func expectCodec(s *site.Site, addr string, want kgo.CompressionCodecType) {
	s.T.Helper()
	s.Exec(site.InsertOutbox, "a", `"`+strings.Repeat("x", 2000)+`"`)
	s.CaughtUp()
	var got []kgo.CompressionCodecType
	brokers.ReadKafka(s.T, []string{addr}, brokers.Topic(s.Name+".order"), func(r *kgo.Record) {
		got = append(got, kgo.CompressionCodecType(r.Attrs.CompressionType()))
	})
	rows := s.Query("SELECT count(*)::text FROM outbox")
	if strconv.Itoa(len(got)) != rows || got[len(got)-1] != want {
		s.T.Errorf("got records with the codecs %v, want %s records, and the last with %v", got, rows, want)
	}
}

// The release 0.10.0 has the default lz4. Each version takes over from the other, with the same file.
func TestTheCodecOfAnUnchangedFile(t *testing.T) {
	t.Parallel()
	former := site.Release(t, "da4b2144")
	for name, c := range map[string]struct {
		keys        string
		before, now kgo.CompressionCodecType
	}{
		"without the key": {"", kgo.CodecLz4, kgo.CodecNone},
		"lz4":             {"compression: lz4", kgo.CodecLz4, kgo.CodecLz4},
		"none":            {"compression: none", kgo.CodecNone, kgo.CodecNone},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site.New(t)
			server, err := sharedServer()
			s.Check(err)
			useKafkaKeys(s, server.Addr(), c.keys)
			s.Binary = former
			s.Do(0, "init")
			leader := s.Run()
			expectCodec(s, server.Addr(), c.before)

			takeOver := func(binary string, want kgo.CompressionCodecType) {
				s.Binary = binary
				s.Do(0, "doctor")
				standby := s.Start("run")
				standby.AwaitState("standby")
				leader.Stop()
				leader = standby
				expectCodec(s, server.Addr(), want)
			}
			takeOver("", c.now)
			takeOver(former, c.before)
			leader.Stop()
			if strings.Contains(s.Said(), "these changes") {
				t.Errorf("the file counts as edited:\n%s", s.Said())
			}
			s.Binary = ""
			useKafkaKeys(s, server.Addr(), "compression: gzip")
			s.Do(0, "doctor", "these changes are harmless: kafka.compression")
		})
	}
}
