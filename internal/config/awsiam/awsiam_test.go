package awsiam

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// withProfile makes profile all that AWS's libraries can find.
func withProfile(t *testing.T, profile string) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	file := filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(file, []byte(profile), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_CONFIG_FILE", file)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
}

const keys = "aws_access_key_id = STATIC\naws_secret_access_key = secret\n"

// Signing a token connects to nothing.
func TestRegion(t *testing.T) {
	for _, test := range []struct{ option, host, profile, want string }{
		{"eu-north-1", "shop.c9akciq32.eu-west-1.rds.amazonaws.com", "region = us-east-1", "%2Feu-north-1%2F"},
		{"", "shop.cluster-c9akciq32.eu-west-1.rds.amazonaws.com", "region = us-east-1", "%2Feu-west-1%2F"},
		{"", "shop.c9akciq32.rds.cn-north-1.amazonaws.com.cn", "", "%2Fcn-north-1%2F"},
		{"", "boot-a1b2.c1.kafka-serverless.us-gov-west-1.amazonaws.com", "", "%2Fus-gov-west-1%2F"},
		{"", "sqs.eu-west-2.amazonaws.com", "region = us-east-1", "%2Feu-west-2%2F"},
		{"", "vpce-0a1b-c2d3.sqs.eu-west-3.vpce.amazonaws.com", "", "%2Feu-west-3%2F"},
		{"", "eu-west-2.queue.amazonaws.com", "region = us-east-1", "%2Feu-west-2%2F"},
		{"", "sqs.eu-west-2.api.aws", "region = us-east-1", "%2Feu-west-2%2F"},
		{"", "sqs.eusc-de-east-1.amazonaws.eu", "region = us-east-1", "%2Feusc-de-east-1%2F"},
		{"", "shop-db-1.c9akciq32.eu-west-1.rds.amazonaws.com", "", "%2Feu-west-1%2F"},
		{"", "db.eu-west-1.example.com", "region = us-east-1", "%2Fus-east-1%2F"},
		{"", "db.example.com", "", "region is not known"},
	} {
		withProfile(t, "[default]\n"+keys+test.profile)
		token, err := (&Login{Region: test.option}).RDS(t.Context(), test.host, 5432, "walferry")
		if got := fmt.Sprint(token, err); !strings.Contains(got, test.want) {
			t.Errorf("%+v: got %s", test, got)
		}
	}
}

func TestTemporaryCredentialsAreRenewedInTime(t *testing.T) {
	var issued atomic.Int32
	var down atomic.Bool
	sts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		_, _ = fmt.Fprintf(w, `<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>%s%d</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
			<SessionToken>t</SessionToken><Expiration>%s</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>`,
			r.FormValue("RoleSessionName"), issued.Add(1), time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
	}))
	defer sts.Close()
	withProfile(t, "[default]\nrole_arn = arn:aws:iam::111122223333:role/shop\nsource_profile = keys\n[profile keys]\n"+keys)
	t.Setenv("AWS_ENDPOINT_URL_STS", sts.URL) // the chain of credentials ignores AWS_ENDPOINT_URL
	t.Setenv("HTTPS_PROXY", sts.URL)          // so that no request leaves this machine if it ignores that too
	t.Setenv("NO_PROXY", "")
	t.Setenv("no_proxy", "")
	login := &Login{Region: "eu-west-1"}
	after := func(passed time.Duration, want string) {
		t.Helper()
		if id := login.temporary.Load(); id != nil {
			id.credentials.Expires = id.credentials.Expires.Add(-passed)
		}
		if token, err := login.RDS(t.Context(), "127.0.0.1", 5432, "walferry"); !strings.Contains(fmt.Sprint(token, err), want) {
			t.Errorf("got %q and %v, want %q", token, err, want)
		}
	}
	after(0, "Credential=walferry1")
	after(50*time.Minute, "Credential=walferry1")
	after(6*time.Minute, "Credential=walferry2")
	down.Store(true)
	after(56*time.Minute, "Credential=walferry2")
	after(5*time.Minute, "no AWS credentials")
}

func FuzzRegionOf(f *testing.F) {
	f.Add("b-1.shop.a1b2c3.c2.kafka.eu-west-1.amazonaws.com")
	f.Add("shop.c9akciq32.EU-WEST-1.rds.amazonaws.com.")
	f.Add("eu-west-1.queue.amazonaws.com")
	f.Fuzz(func(t *testing.T, host string) {
		region := regionOf(host)
		isLabel := strings.Contains("."+strings.ToLower(host), "."+region+".")
		if region != "" && (!IsRegion(region) || !isLabel) {
			t.Errorf("got %q", region)
		}
	})
}
