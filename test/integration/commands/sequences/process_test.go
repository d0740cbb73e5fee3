package sequences

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/walferry/walferry/internal/testkit/site"
)

// A process is a `walferry run`.
type process struct {
	child    *site.Child
	log      string
	admin    string
	tables   []*table // those that it has started with
	heard    int      // how much of its output the model has seen
	searched int      // how much of it readLogs has seen
}

func (p *process) output() string {
	if p == nil {
		return ""
	}
	text, _ := os.ReadFile(p.log)
	return string(text)
}

func (p *process) hasEnded() bool { return p.child.Ended() }

type status struct{ State, Since string }

// get returns a page of the admin server, which is empty while the process does not answer.
func (p *process) get(path string) []byte {
	answer, err := (&http.Client{Timeout: 5 * time.Second}).Get("http://" + p.admin + path)
	if err != nil {
		return nil
	}
	defer answer.Body.Close()
	page, _ := io.ReadAll(answer.Body)
	return page
}

func (p *process) status() status {
	var body []status
	if json.Unmarshal(p.get("/status"), &body) != nil || len(body) == 0 {
		return status{}
	}
	return body[0]
}

// progress returns a text that is new when the bridge has reached another state or has published more.
func (p *process) progress() string {
	var body []struct {
		State  string
		Events int64
	}
	if p == nil || json.Unmarshal(p.get("/status"), &body) != nil {
		return ""
	}
	return fmt.Sprint(body)
}
