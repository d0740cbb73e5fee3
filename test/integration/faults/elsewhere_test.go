//go:build faults

package faults

import (
	"os"
	"os/exec"
	"strings"

	"github.com/walferry/walferry/internal/testkit/world"
)

// also runs tests of another folder of test/integration as a part of this fault, with its delivery.
func (f *faultRun) also(folder string, tests ...string) {
	f.Helper()
	cmd := exec.CommandContext(f.Context(), "go", "test", "-tags", "faults", "-vet=off", "-count=1", "-v",
		"-run", "^("+strings.Join(tests, "|")+")$", "../"+folder)
	cmd.Env = append(os.Environ(), "WALFERRY_TEST_DELIVERY="+world.DefaultDelivery)
	output, err := cmd.CombinedOutput()
	if err != nil {
		f.Errorf("tests of %s: %v\n%s", folder, err, output)
		return
	}
	for _, test := range tests {
		if !strings.Contains(string(output), "--- PASS: "+test+" ") {
			f.Errorf("%s has no test %s", folder, test)
		}
	}
}

// elsewhere is a fault that a test of another folder causes and checks.
func elsewhere(folder, test string) func(*faultRun) {
	return func(f *faultRun) { f.also(folder, test) }
}
