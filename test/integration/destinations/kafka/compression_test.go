package kafka

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// scripted is a deployment whose file comes from `config new`.
type scripted struct {
	*site.Site
	addr string
}

func newScripted(t *testing.T) scripted {
	s := site.New(t)
	server, err := sharedServer()
	s.Check(err)
	s.Env = append(s.Env, "WALFERRY_ADMIN_LISTEN="+servers.HeldAddr(t))
	return scripted{s, server.Addr()}
}

// generate returns a new file. The command must print each of the parts.
func (s scripted) generate(flags string, parts ...string) string {
	s.T.Helper()
	return s.Do(0, "config new --config - --dsn "+s.DSN+" --brokers "+s.addr+" --topic "+s.Name+".order "+flags, parts...)
}

func (s scripted) use(file string) { s.Check(os.WriteFile(s.Path, []byte(file), 0o600)) }

// expectCodec publishes an event that shrinks well, and checks the codec of its batch.
func (s scripted) expectCodec(want kgo.CompressionCodecType) {
	s.T.Helper()
	s.Exec(site.InsertOutbox, "a", `"`+strings.Repeat("x", 2000)+`"`)
	bridge := s.Run()
	s.AwaitDo(0, "find "+s.Query("SELECT max(id::text) FROM outbox"), "delivered")
	bridge.Stop()
	var got []kgo.CompressionCodecType
	brokers.ReadKafka(s.T, []string{s.addr}, brokers.Topic(s.Name+".order"), func(r *kgo.Record) {
		got = append(got, kgo.CompressionCodecType(r.Attrs.CompressionType()))
	})
	if !slices.Equal(slices.Compact(got), []kgo.CompressionCodecType{want}) {
		s.T.Errorf("got batches with the codecs %v, want only %v", got, want)
	}
}

func TestARegeneratedFileKeepsItsCodec(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		flags, line string
		want        kgo.CompressionCodecType
	}{
		"as generated": {"", "compression: none", kgo.CodecNone},
		"polling":      {"--source poll", "compression: none", kgo.CodecNone},
		"edited":       {"", "compression: gzip", kgo.CodecGzip},
		"without key":  {"", "", kgo.CodecLz4},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScripted(t)
			s.use(strings.Replace(s.generate(c.flags), "compression: none", c.line, 1))
			s.Do(0, "init")
			s.expectCodec(c.want)
			for _, flags := range []string{c.flags, c.flags + " --name " + s.Name} {
				s.use(s.generate(flags, "continues that deployment"))
				s.expectCodec(c.want)
			}
		})
	}
}

func TestAnUnknownCodecIsPrinted(t *testing.T) {
	t.Parallel()
	s := newScripted(t)
	s.use(s.generate(""))
	s.Do(0, "init")
	s.use(s.generate("", "is not known, so this file has lz4"))
	s.expectCodec(kgo.CodecLz4)

	s.DSN = s.DSNOf("nobody")
	s.generate("", "compression: none", "again with --admin-dsn") // the one note about a database that was not reached
	s.Env = append(s.Env, "WALFERRY_DSN="+s.DSN, "WALFERRY_BROKERS="+s.addr)
	s.generate("", "is not known, so this file has lz4")
}

func TestOnlyTheDefaultCodecGetsANote(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ flags, line string }{
		"default": {},
		"polling": {flags: "--source poll"},
		"chosen":  {line: "compression: lz4"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScripted(t)
			s.use(strings.Replace(s.generate(c.flags), "compression: none", c.line, 1))
			notes := func(command string) bool {
				p := s.Start(command)
				p.Wait()
				return strings.Contains(p.Output(), "KafkaJS") && strings.Contains(p.Output(), "lz4")
			}
			got := []bool{notes("init"), notes("init"), notes("doctor")}
			if want := []bool{c.line == "", false, c.line == ""}; !slices.Equal(got, want) {
				t.Errorf("got a note from init, init and doctor: %v, want %v", got, want)
			}
		})
	}
}
