//go:build interop

package sqs

import (
	"io"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestDoctorsAdviceWorksWithTheCLI(t *testing.T) {
	s := newShop(t, site.WAL)
	s.SetUp()
	s.Set(map[string]string{"MessageRetentionPeriod": "60"})
	for _, command := range regexp.MustCompile(`aws sqs .*`).FindAllString(s.Do(1, "doctor"), -1) {
		if !strings.Contains(command, " --endpoint-url "+s.Front.URL+" ") {
			t.Fatalf("this would ask AWS: %s", command)
		}
		site.Launch(t, exec.Command(repo.Path(".cache/aws-cli/bin/aws"), strings.Fields(command)[1:]...), io.Discard).Exit(0)
	}
	s.Do(0, "doctor", "for 14 days")
}
