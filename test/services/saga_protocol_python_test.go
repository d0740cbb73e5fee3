//go:build python

package services

import (
	"bufio"
	"encoding/json"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// participantInPython runs examples/participant with the environment that `make test-all PART=services` has installed.
func participantInPython(t *testing.T, db *database) participant {
	cmd := exec.Command("../../.cache/python/bin/python", "-B", "testdata/protocol_steps.py", db.dsn)
	cmd.Env = append(os.Environ(), "PYTHONPATH=../../examples/participant")
	cmd.Stderr = t.Output()
	input, err := cmd.StdinPipe()
	must(t, err)
	output, err := cmd.StdoutPipe()
	must(t, err)
	if err := cmd.Start(); err != nil {
		t.Fatalf("%v: run `make test-all PART=services`", err)
	}
	t.Cleanup(func() {
		must(t, input.Close())
		must(t, cmd.Wait())
	})
	outcomes := bufio.NewReader(output)
	return func(requests ...participantRequest) string {
		if err := json.NewEncoder(input).Encode(requests); err != nil {
			return err.Error()
		}
		line, err := outcomes.ReadString('\n')
		if err != nil {
			return err.Error()
		}
		return strings.TrimSuffix(line, "\n")
	}
}

func TestSagaProtocolInPython(t *testing.T) { testSagaProtocol(t, participantInPython) }
