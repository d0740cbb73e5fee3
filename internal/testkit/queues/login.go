package queues

import (
	"errors"
	"os"
	"strings"
)

// The key that InventLogin sets.
const (
	AccessKey = "INVENTED"
	SecretKey = "invented-s3cret"
)

// InventLogin gives this process and its children credentials that AWS does not know. It hides those of the user, and keeps AWS's libraries
// from asking a metadata server. A request for AWS itself ends at a proxy on loopback that does not exist.
// Later calls change nothing, so tests may call it in parallel.
func InventLogin() (err error) {
	const noProxy = "http://127.0.0.1:0"
	invented := map[string]string{
		"AWS_EC2_METADATA_DISABLED":   "true",
		"AWS_CONFIG_FILE":             os.DevNull,
		"AWS_SHARED_CREDENTIALS_FILE": os.DevNull,
		"AWS_ACCESS_KEY_ID":           AccessKey,
		"AWS_SECRET_ACCESS_KEY":       SecretKey,
		"AWS_REGION":                  region,
		"HTTPS_PROXY":                 noProxy,
		"https_proxy":                 noProxy,
		"NO_PROXY":                    "127.0.0.1",
		"no_proxy":                    "127.0.0.1",
	}
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "AWS_") && invented[name] == "" {
			err = errors.Join(err, os.Unsetenv(name))
		}
	}
	for name, value := range invented {
		err = errors.Join(err, os.Setenv(name, value))
	}
	return err
}
