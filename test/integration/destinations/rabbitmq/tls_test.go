//go:build rabbitmq

package rabbitmq

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

func TestTLS(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "")
	w.bind("q", "#")
	withPassword := strings.Replace(w.at(w.server.TLSAddr()), "amqp:", "amqps:", 1)
	withoutUser := "amqps://" + w.server.TLSAddr() + "/" + path.Base(w.url)
	ca := "ca_file: " + authority.File(t)
	client := func(name string) string {
		cert, key := authority.Client(name).Files(t)
		return fmt.Sprintf("cert_file: %s, key_file: %s", cert, key)
	}
	file := filepath.Join(w.Dir, "url")
	w.Check(os.WriteFile(file, []byte(withPassword+"\n"), 0o600))
	for i, keys := range []string{
		fmt.Sprintf("url_file: %q, %s, %s", file, ca, client("nobody")),
		fmt.Sprintf("url: %q, %s, %s", withoutUser, ca, client("walferry")),
	} {
		w.configure(keys, "", "")
		p := w.Run()
		w.insert("order", "k", i)
		w.await("q", i+1)
		w.CaughtUp() // the stop waits only 1 s for the broker's confirmation
		p.Stop()
	}
	for keys, want := range map[string]string{
		fmt.Sprintf("url: %q, %s", withPassword, client("walferry")):                             "sink.rabbitmq.ca_file",
		fmt.Sprintf("url: %q, %s, %s, server_name: other", withPassword, ca, client("walferry")): "check the CA",
		fmt.Sprintf("url: %q, %s", withPassword, ca):                                             "sink.rabbitmq.cert_file",
		fmt.Sprintf("url: %q, %s, %s", withoutUser, ca, client("nobody")):                        "does not accept the login",
		fmt.Sprintf("url: %q", w.at(w.server.TLSAddr())):                                         "port in sink.rabbitmq.url",
		fmt.Sprintf("url: %q", strings.Replace(w.url, "amqp:", "amqps:", 1)):                     "does not speak TLS",
	} {
		w.configure(keys, "", "")
		w.Do(1, "doctor", want)
	}
}
