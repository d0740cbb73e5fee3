//go:build webhook

package webhook

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// nginx has one process, so that a kill ends it. It closes connections often, and keeps its defaults for sizes and header names.
const nginxConfig = `daemon off; master_process off; pid pid; error_log stderr crit;
events {}
http {
	access_log off;
	client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
	keepalive_requests 50;
	split_clients $request_id $reset { 1%% 1; * 0; }
	server {
		listen %s ssl %s;
		ssl_certificate server.pem; ssl_certificate_key server.pem;
		reset_timedout_connection on;
		if ($reset) { return 444; }
		location / { proxy_pass %s; proxy_read_timeout 500ms; }
	}
}`

// nginx starts a proxy before the endpoint. It returns its address, and the file with the certificate of its CA.
func (h hook) nginx(protocol string) (addr, ca string) {
	if _, err := exec.LookPath("nginx"); err != nil {
		h.T.Fatalf("%v (hint: make test-all PART=receivers)", err)
	}
	addr, authority := servers.HeldAddr(h.T), certs.NewAuthority("nginx")
	pair := authority.Server()
	h.file("server.pem", pair.Cert+pair.Key)
	path := h.file("nginx.conf", fmt.Sprintf(nginxConfig, addr, protocol, h.Server.URL))
	site.Launch(h.T, exec.Command("nginx", "-e", "stderr", "-p", h.Dir, "-c", path), io.Discard)
	return addr, authority.File(h.T)
}

// faults are what the receiver does to some requests.
func (h hook) faults() (all []receiver.Judge) {
	for _, status := range []int{429, 500, 502, 503, 302, 307} {
		all = append(all, func(w http.ResponseWriter, _ *http.Request, _ []receiver.Event) int {
			w.Header().Set("Location", "/elsewhere")
			return status
		})
	}
	return append(all,
		func(http.ResponseWriter, *http.Request, []receiver.Event) int { panic(http.ErrAbortHandler) },
		func(_ http.ResponseWriter, _ *http.Request, events []receiver.Event) int {
			h.Keep(events)
			panic(http.ErrAbortHandler)
		},
		func(http.ResponseWriter, *http.Request, []receiver.Event) int { // it is handled after nginx has answered 504
			<-time.After(time.Second)
			return http.StatusOK
		})
}

func TestFaultsAndKillsBehindNginx(t *testing.T) {
	eachWay(t, func(h hook) {
		var mu sync.Mutex
		random, faults, seen := rand.New(rand.NewPCG(3, 4)), h.faults(), map[int]int{}
		h.SetJudge(func(w http.ResponseWriter, r *http.Request, events []receiver.Event) int {
			mu.Lock()
			n := min(random.IntN(15*len(faults)), len(faults))
			seen[n]++
			mu.Unlock()
			if n == len(faults) {
				return http.StatusOK
			}
			return faults[n](w, r, events)
		})
		protocol := "http2"
		if h.Source.Polls {
			protocol = ""
		}
		addr, ca := h.nginx(protocol)
		h.URL, h.Options = "https://"+addr, h.Options+", ca_file: "+ca
		h.SetUp(letters)
		load := h.Load(site.InsertOutbox, 60)
		h.kill()
		site.Await(h.T, "each fault", func() error {
			mu.Lock()
			defer mu.Unlock()
			if len(seen) <= len(faults) {
				return fmt.Errorf("got %v", seen)
			}
			return nil
		})
		proof, ids := load.Prove(h.Payloads), map[string]bool{}
		for _, e := range h.Events() {
			ids[e.WebhookID] = true
		}
		if len(ids) != proof.Committed {
			h.T.Errorf("got %d values of webhook-id for %d events", len(ids), proof.Committed)
		}
		h.awaitLetters("")
	})
}

func TestNginxRefusesOnlyWhatIsTooLarge(t *testing.T) {
	h := newHook(t, site.WAL)
	addr, ca := h.nginx("")
	h.URL = "http://" + addr
	h.SetUp(letters)
	h.Write("a1")
	bridge := h.Run()
	bridge.AwaitOutput("answers 400 Bad Request: check the scheme")
	bridge.Kill()

	h.URL, h.Options = "https://"+addr, ", ca_file: "+ca
	h.Use(letters, site.Keys{Sink: "max_record: 2MiB"})
	h.Write("a"+strings.Repeat("!", 700), "a3")
	h.Run()
	h.Expect("a1 a3")
	h.Do(0, "dlq list", "answers 413")
}
