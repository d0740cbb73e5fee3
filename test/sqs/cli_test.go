//go:build interop

package sqs

import (
	"io"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestDoctorsAdviceWorksWithTheCLI(t *testing.T) {
	s := newShop(t, site.WAL)
	s.SetUp()
	s.Set(map[string]string{"MessageRetentionPeriod": "60", "MaximumMessageSize": "1024"})
	for _, command := range regexp.MustCompile(`aws sqs .*`).FindAllString(s.Do(1, "doctor"), -1) {
		cmd := exec.Command("../../.cache/aws-cli/bin/aws", strings.Fields(command)[1:]...)
		cmd.Env = append(cmd.Environ(), "AWS_ENDPOINT_URL="+s.Front.URL)
		site.Launch(t, cmd, io.Discard).Exit(0)
	}
	s.Do(0, "doctor", "for 14 days", "of 1048576 bytes")
}
