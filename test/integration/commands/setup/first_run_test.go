package setup

import (
	"io"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestTheFirstRunOfTheProductionGuideIsBrief(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{Password: "secret"})
	s := site.On(t, pg)
	dsn, err := url.Parse(s.DSN)
	s.Check(err)
	dsn.User = url.User("walferry")
	r := &reader{T: t, dir: t.TempDir(), env: []string{"PATH=" + pathWithWalferry(t), "PASSWORD=a/b@c%d"}}

	section := r.section(r.read(manual+"guides/production.md"), "Other ways to write the file")
	addresses := "--dsn '" + dsn.String() + "' --brokers " + strings.Join(site.Kafka(t), ",")
	command := regexp.MustCompile(`--dsn .*`).ReplaceAllLiteralString(r.blocks(section, "sh", 1)[0], addresses)
	configNew := site.Launch(t, r.shell(command), io.Discard)
	configNew.Exit(0, "next: `walferry init`")
	if notes := strings.Count(configNew.Output(), "note "); notes != 1 {
		t.Errorf("got %d notes, want one:\n%s", notes, configNew.Output())
	}

	path := filepath.Join(r.dir, "walferry.yaml")
	key := regexp.MustCompile("add `(password: .*?)`").FindStringSubmatch(section)[1]
	file := strings.Replace(r.read(path), "    slot:", "    "+key+"\n    slot:", 1)
	file += "checkpoint: {topic: " + s.Name + "-state}\n"
	r.check(os.WriteFile(path, []byte(file), 0o600))
	r.env = append(r.env, "WALFERRY_ADMIN_DSN="+s.DSN)
	initialize := site.Launch(t, r.shell("walferry init"), io.Discard)
	initialize.Exit(0, "created role", "created table", "next: ")
	if said := initialize.Output(); strings.Contains(said, "logical messages") || strings.Contains(said, "note:") {
		t.Errorf("init says more than its results:\n%s", said)
	}
}
