package config_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
)

func TestCatchUpKeys(t *testing.T) {
	for keys, want := range map[string]string{
		"catch_up: auto":                        "catches up",
		"catch_up: off":                         "streams",
		"catch_up: false":                       "streams",
		"catch_up: true":                        "must be one of auto, off",
		"catch_up: auto\n  catch_up_readers: 0": "catch_up_readers must be from 1 to 8",
		"catch_up: auto\n  catch_up_after: 1kB": "catch_up_after must be from 256KiB to 16GiB",
		"catch_up_readers: 4":                   "have no effect",
	} {
		cfg, err := config.Parse("w.yaml", []byte(spelled+"  "+keys), os.LookupEnv)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(map[bool]string{true: "catches up", false: "streams"}[cfg.Databases[0].CatchesUp()], cfg.Warnings())
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %q", keys, got, want)
		}
	}
}
