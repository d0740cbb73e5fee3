package sqs

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// SQS calls all of these the sender's fault.
func TestWhatTheQueueOrTheLoginCausesMakesNoEventPoison(t *testing.T) {
	s := newShop(t, site.WAL)
	s.SetUp(letters)
	bridge := s.Run()
	var written []string
	for i, test := range []struct {
		code    string
		ofEntry bool
		says    string
	}{
		{"RequestThrottled", false, "answers RequestThrottled"},
		{"KMS.ThrottlingException", true, "answers KmsThrottling"},
		{"KMS.DisabledException", true, "answers KmsDisabled: enable the queue's KMS key"},
		{"AccessDeniedException", false, "answers AccessDenied: allow sqs:SendMessage"},
		{"InvalidParameterValue", true, "MaximumMessageSize may be too low"},
		{"SomethingNew", true, "answers SomethingNew"},
		{"", true, "leaves the event out of its answer"},
	} {
		if test.ofEntry {
			s.failEntries(test.code, "")
		} else {
			s.failAll(queues.Fault{Code: test.code})
		}
		written = append(written, fmt.Sprint("a", i))
		s.Write(written[i])
		site.Await(t, "the reason", func() error {
			if status := fmt.Sprint(bridge.AwaitStatus()); !strings.Contains(status, test.says) {
				return fmt.Errorf("the status does not say %q", test.says)
			}
			return nil
		})
		s.SetScript(nil)
		s.Expect(strings.Join(written, " "))
	}
	s.awaitLetters("")
}

func TestAMissingQueueIsTheOperatorsProblem(t *testing.T) {
	s := newShop(t, site.WAL)
	s.SetUp(letters)
	s.Check(s.Consumer.Delete(t.Context()))
	throughProxy := s.URL
	s.URL = queues.URLOf(s.Server, s.Name+".fifo") // ElasticMQ words this error in another way than AWS
	s.Use(letters)
	s.Do(1, "doctor", "answers QueueDoesNotExist", "create the queue")
	s.URL = throughProxy
	s.Use(letters)
	s.Write("a1")
	s.Run().AwaitOutput("create the queue")
	s.Do(1, "doctor", "answers QueueDoesNotExist", "create the queue")
	s.AwaitDo(1, "status", "create the queue")
	_, err := queues.Create(t.Context(), s.Server, s.Name+".fifo")
	s.Check(err)
	s.Expect("a1")
	s.awaitLetters("")
}

func TestOneEntryFailsAlone(t *testing.T) {
	s := newShop(t, site.WAL)
	s.SetUp(letters)
	s.failEntries("InvalidMessageContents", "b1")
	s.Write("a1", "b1", "c1", "b2")
	s.Run()
	s.Expect("a1 c1 b2")
	s.awaitLetters("1 refused")
	s.Do(0, "dlq list", "answers InvalidMessageContents")

	s.failEntries("InvalidParameterValue", "a2") // as for a queue with a low limit
	s.Write("a2", "a3", "c2")
	s.Expect("a1 c1 b2 c2")
	shown := s.AwaitDo(0, "dlq show", s.IDOf("a2"), "InvalidParameterValue")
	s.Do(0, "dlq add "+regexp.MustCompile(`\d+/\d+/[0-9A-F]+/[0-9A-F]+/\d+`).FindString(shown))
	s.Expect("a1 c1 b2 c2 a3")
	s.SetScript(nil)
	s.Do(0, "dlq retry", "2 published")
	s.Expect("a1 c1 b2 c2 a3 b1 a2")
}

func TestABodyWithAnotherChecksumIsNotDelivered(t *testing.T) {
	s := newShop(t, site.WAL)
	s.SetUp(letters)
	s.failAll(queues.Fault{Checksum: strings.Repeat("0", 32)})
	s.Write("a1")
	s.Run()
	s.awaitLetters("1 refused")
	s.SetScript(nil)
	s.Do(0, "dlq retry", "1 published")
	s.Expect("a1 a1")
}

func TestEventsWaitForALogin(t *testing.T) {
	s := newShop(t, site.WAL)
	file := filepath.Join(s.Dir, "credentials")
	logIn := func(key string) {
		s.Check(os.WriteFile(file+".new", []byte("[default]\naws_access_key_id = "+key+"\naws_secret_access_key = "+queues.SecretKey), 0o600))
		s.Check(os.Rename(file+".new", file))
	}
	s.Env = append(s.Env, "AWS_ACCESS_KEY_ID=", "AWS_SECRET_ACCESS_KEY=", "AWS_SHARED_CREDENTIALS_FILE="+file)
	s.SetScript(func(r queues.Request) queues.Fault {
		if strings.Contains(r.Signature, "Credential=RENEWED/") {
			return queues.Fault{}
		}
		return queues.Fault{Code: "ExpiredTokenException", Status: http.StatusForbidden}
	})
	s.SetUp(letters)
	s.Write("a1")
	s.Do(1, "doctor", "no AWS credentials", "AWS_PROFILE")
	bridge := s.Run()
	bridge.AwaitOutput("no AWS credentials")
	logIn("EXPIRED")
	s.AwaitDo(1, "status", "answers ExpiredToken", "renew or correct")
	logIn("RENEWED")
	s.Expect("a1")
	s.awaitLetters("")
}

func TestTheEndpointOfTheEnvironmentWins(t *testing.T) {
	s := newShop(t, site.WAL)
	s.URL = queues.URLOf("http://"+servers.HeldAddr(t), s.Name+".fifo") // nothing listens there
	s.Options = ", aws_region: eu-north-1"
	s.SetUp()
	s.Do(1, "doctor", "cannot be reached: connection refused")
	s.SetScript(func(r queues.Request) queues.Fault {
		if !strings.Contains(r.Signature, "/eu-north-1/sqs/") {
			t.Errorf("got the signature %s, want the region eu-north-1", r.Signature)
		}
		return queues.Fault{}
	})
	s.Env = append(s.Env, "AWS_ENDPOINT_URL="+s.Front.URL)
	s.Write("a1")
	s.Run()
	s.Expect("a1")
}
