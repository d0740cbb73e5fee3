package replay

import (
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

// shell starts a command line as if a person had pasted it.
func shell(d *site.Deployment, line string) *site.Process {
	cmd := exec.Command("sh", "-c", `walferry() { "$0" "$@"; }; `+line, site.Binary(d.T))
	cmd.Dir = d.Dir
	cmd.Env = []string{"WALFERRY_CONFIG=" + d.Path, "SITE_ADMIN="}
	return site.Launch(d.T, cmd, io.Discard)
}

var advisedReplay = regexp.MustCompile("`(walferry replay [^`]*)`")

// followRefusal runs a replay that is refused, and then the last one that it prints, which must publish the events in want.
func followRefusal(d *site.Deployment, flags, want string, parts ...string) (refusal string) {
	d.T.Helper()
	before := len(d.Broker.Messages())
	refused := shell(d, "walferry replay "+flags)
	refused.Exit(1, parts...)
	all := advisedReplay.FindAllStringSubmatch(refused.Output(), -1)
	if all == nil {
		d.T.Fatalf("%s: got no command in %s", flags, refused.Output())
	}
	advice := all[len(all)-1]
	shell(d, advice[1]).Exit(0)
	var got []string
	for _, m := range d.Broker.Messages()[before:] {
		got = append(got, m.Text())
	}
	if strings.Join(got, " ") != want {
		d.T.Errorf("%s: got %q from %s, want %q", flags, got, advice[1], want)
	}
	return refused.Output()
}

func TestARefusalPrintsTheNearestRange(t *testing.T) {
	t.Parallel()
	d := toFile(t, site.WAL, "off")
	d.SetUp(site.Keys{Database: "retain: {max_bytes: 1GiB, max_age: 24h}"})
	d.Do(0, "checkpoint save start", "replay from here for 24h or the next")
	d.Write("a1", "b1")
	d.Exec(site.InsertOutbox, "it's $HOME", `"c1"`)
	drain(d)

	const keepMore = "raise retain"
	young := followRefusal(d, "--since 45m --in-place --rate 500", "a1 b1 c1", "--in-place --rate 500`", "are missing", "are extra")
	if strings.Contains(young, keepMore) {
		t.Errorf("got advice on retain, which has released nothing: %s", young)
	}
	followRefusal(d, `--from-time 45m --in-place --key "it's \$HOME" --topic 'none,*.order' --json`, "c1")
	followRefusal(d, "--since 45m --in-place --id "+d.IDOf("a1")+" --id "+d.IDOf("b1")+" --dry-run=false", "a1 b1")
	followRefusal(d, "--since 45m --in-place --dry-run", "")
	followRefusal(d, "--from start --to-lsn F/0 --in-place", "a1 b1 c1", "not published them yet")
	followRefusal(d, "--since 3h --until 2h --in-place", "", "replay --from-table", "deleted rows")

	d.Exec("SELECT pg_replication_slot_advance(slot_name || '_retain', confirmed_flush_lsn) FROM pg_replication_slots WHERE slot_name = $1", d.Name)
	d.Write("a2")
	drain(d)
	followRefusal(d, "--from start --in-place", "a2", "are missing", keepMore)
	d.Do(1, "replay --from start --to-lsn 0/1", "choose a later --until")
	d.Do(0, "replay --from start --from-table --until "+now(), "replayed 4 rows")
	said := followRefusal(d, "--from-lsn 0/1 --to-lsn F/0 --in-place", "a2", "are missing", "not published them yet")
	shell(d, advisedReplay.FindStringSubmatch(said)[1]).Exit(0, "replayed 4 rows") // no checkpoint is before that LSN
}

func TestEachReplayOfTheGuideOnANewDeployment(t *testing.T) {
	t.Parallel()
	d := toFile(t, site.WAL, "off")
	d.SetUp(retaining)
	page, err := os.ReadFile(repo.Path("docs/guides/replay.md"))
	d.Check(err)
	withoutPrompts := strings.NewReplacer("\n$ ", "\n", "outbox.event.", d.Name+".").Replace(string(page))
	commands := regexp.MustCompile(`(?m)^walferry (replay|checkpoint) .*`).FindAllString(withoutPrompts, -1)
	if len(commands) < 5 {
		t.Fatalf("got the commands %q, want those of the guide", commands)
	}
	for _, command := range commands {
		d.Exec(site.InsertOutbox, "42", "{}")
		drain(d)
		p := shell(d, command)
		if p.Wait() == 0 {
			continue
		}
		advice := advisedReplay.FindStringSubmatch(p.Output())
		if advice == nil {
			t.Fatalf("%s: got no command in %s", command, p.Output())
		}
		shell(d, advice[1]).Exit(0, "replayed")
	}
}
