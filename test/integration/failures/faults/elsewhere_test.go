//go:build faults

package faults

import (
	"io"
	"os"
	"os/exec"
	"strings"

	"github.com/walferry/walferry/internal/testkit/world"
)

// also runs tests of another folder, such as sources/stream, as a part of this fault, with its delivery. It passes on
// their output while they run.
func (f *faultRun) also(folder string, tests ...string) {
	f.Helper()
	cmd := exec.CommandContext(f.Context(), "go", "test", "-tags", "faults", "-vet=off", "-count=1", "-v",
		"-run", "^("+strings.Join(tests, "|")+")$", "../../"+folder)
	cmd.Env = append(os.Environ(), "WALFERRY_TEST_DELIVERY="+world.DefaultDelivery)
	var output strings.Builder
	cmd.Stdout = io.MultiWriter(&output, f.Output())
	cmd.Stderr = cmd.Stdout
	if err := cmd.Run(); err != nil {
		f.Errorf("tests of %s: %v", folder, err)
		return
	}
	for _, test := range tests {
		if !strings.Contains(output.String(), "--- PASS: "+test+" ") {
			f.Errorf("%s has no test %s", folder, test)
		}
	}
}

// elsewhere is a fault that a test of another folder causes and checks.
func elsewhere(folder, test string) func(*faultRun) {
	return func(f *faultRun) { f.also(folder, test) }
}
