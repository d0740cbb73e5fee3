package config

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"unicode"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config/input"
)

// shown describes what errors and the server's log may repeat of a connection.
func shown(c *pgx.ConnConfig) string {
	var places []string
	for _, h := range hosts(c) {
		places = append(places, fmt.Sprint(h.Host, ":", h.Port))
	}
	mode := "prefer"
	switch {
	case c.TLSConfig == nil:
		mode = "disable"
	case !c.TLSConfig.InsecureSkipVerify:
		mode = "verify-full"
	case c.TLSConfig.VerifyPeerCertificate != nil:
		mode = "verify-ca"
	case !plaintextPossible(c):
		mode = "require"
	}
	return fmt.Sprint(c.User, " ", strings.Join(places, ","), " ", c.Database, " ", mode, " ", c.RuntimeParams)
}

const plainURL = "postgres://app:s3cret@db/shop?sslmode=disable"

// translated maps connection strings with the password s3cret to what they mean, and the number of ignored parameters.
var translated = map[string]string{
	plainURL:                                    "app db:5432 shop disable map[] 0",
	" " + plainURL + "\r\n":                     "app db:5432 shop disable map[] 0",
	`"` + plainURL + `"`:                        "app db:5432 shop disable map[] 0",
	"\ufeff" + plainURL:                         "app db:5432 shop disable map[] 0",
	"export DATABASE_URL='" + plainURL + "'":    "app db:5432 shop disable map[] 0",
	"psql '" + plainURL + "'":                   "app db:5432 shop disable map[] 0",
	"PostgreSQL://app:s3cret@db/shop?ssl=false": "app db:5432 shop disable map[] 0",

	"postgresql+psycopg://app:s3cret@db/shop?sslmode=disable":       "app db:5432 shop disable map[] 0",
	"postgresql+asyncpg://app:s3cret@db/shop?ssl=require":           "app db:5432 shop require map[] 0",
	"postgresql://app:s3cret@db/shop?schema=public&pool_timeout=10": "app db:5432 shop prefer map[] 2",

	"jdbc:postgresql://db/shop?user=app&password=s3cret":                                     "app db:5432 shop prefer map[] 0",
	"jdbc:postgresql://db:6432/shop?user=app&password=s3cret&ssl=true":                       "app db:6432 shop verify-full map[] 0",
	"jdbc:postgresql://db/shop?sslmode=REQUIRE&ssl=true&user=app&password=s3cret":            "app db:5432 shop require map[] 0",
	"jdbc:postgresql://a:1,[::2]/shop?user=app&password=s3cret&targetServerType=master":      "app a:1,::2:5432 shop prefer map[] 0",
	"jdbc:postgresql://db/shop?user=app&password=s3cret&ApplicationName=a+b&currentSchema=s": "app db:5432 shop prefer map[application_name:a b] 1",

	"Host=db;Database=shop;Username=app;Password=s3cret":                                      "app db:5432 shop prefer map[] 0",
	"Server=db; Port=6432; Database=shop; User Id=app; Password='s3cret'; Ssl Mode=VerifyCA;": "app db:6432 shop verify-ca map[] 0",
	"User ID=app;Password=s3cret;Host=a:1, b;Port=2;Database=shop;Pooling=true":               "app a:1,b:2 shop prefer map[] 1",
	"pgsql:host=db;dbname=shop;user=app;password=s3cret":                                      "app db:5432 shop prefer map[] 0",

	`"host=db dbname=shop user=app password='s3cret'"`: "app db:5432 shop prefer map[] 0",
}

func TestConnectionStringsOfOtherDrivers(t *testing.T) {
	hermetic(t)
	for dsn, want := range translated {
		c, ignored, err := parseDSN(dsn)
		if err != nil {
			t.Errorf("%q: %v", dsn, err)
		} else if got := fmt.Sprint(shown(c), " ", len(ignored)); got != want || c.Password != "s3cret" {
			t.Errorf("%q: got %s and the password %q, want %s", dsn, got, c.Password, want)
		}
	}
}

func TestConnectionStringsOfLibpqKeepTheirMeaning(t *testing.T) {
	hermetic(t)
	for _, dsn := range []string{
		"", " ", `host=db password=a\ `, "password=a;host=b user=c", "host=db password=a;user=b", "password='a;host=b;' user=c", "user='a' password='b'",
		"TimeZone=UTC host=db", "host=db app.url=postgres://a", "application_name=https://shop", "host=/run/a@b", "options='-c app.password=a'",
		"postgres://me%40server:a?b@db:1/my@shop?password=a@b/c", "postgres://db/shop?user=me@server&ssl=true", "postgres://u:p+q@db?search_path=a",
		"postgres://db:1/shop?role=me@corp", "postgres://db:1/shop?application_name=me@corp/a", "role=a@b/c", "postgres://db:1/shop?role=a%40b/c",
		"postgres://db:1/shop?Role=a/b@c", "postgres://u:p@db/shop?search_path=me@corp,public", "postgres://db:1/shop?app.user=me@corp", "postgres://db:1/shop?a=b%40c",
		"postgres://db:1/shop?lc_monetary=de_DE@euro", "postgres://db:1/shop?a=b%40c&user=me@server",
		"postgres://u:a&timezone=b@db/shop?timezone=UTC&application_name=a@b", "postgres://u@db/shop?default_text_search_config=%22me@corp%22.en",
	} {
		want, err := pgx.ParseConfig(dsn)
		if err != nil {
			t.Fatal(err)
		}
		if got, _, err := parseDSN(dsn); err != nil {
			t.Errorf("%q: %v", dsn, err)
		} else if shown(got) != shown(want) || got.Password != want.Password {
			t.Errorf("%q: got %s, %q, want %s, %q", dsn, shown(got), got.Password, shown(want), want.Password)
		}
	}
}

func TestAnIgnoredParameterIsNoPassword(t *testing.T) {
	hermetic(t)
	if _, ignored, err := parseDSN("postgres://db:1/shop?fallback_application_name=me@corp/a"); err != nil || len(ignored) != 1 {
		t.Errorf("got %q and %v, want one warning", ignored, err)
	}
}

var refusedDSNs = map[string]string{
	"mysql://app:s3cret@db/shop?a=b":                         "write postgres://",
	"prisma+postgres://accelerate/?api_key=s3cret":           "write postgres://",
	"jdbc:postgresql:shop?password=s3cret":                   "write postgres://",
	"jdbc:postgresql://app:s3cret@db/shop?ssl=true":          "write postgres://",
	"jdbc:postgresql://db/shop?password=a&s3cret=b":          "parameter number 2",
	"jdbc:postgresql://db/shop?sslfactory=a&password=s3cret": "parameter number 1",
	"Host=db;Password=a;s3cret=b":                            "parameter number 3",
	"Host=db;Password=s3cret;Check Certificate Revocation=1": "parameter number 3",
	`Host=db;Password="s3cret`:                               "write postgres://",
	`host=db;password="s3cret`:                               "write postgres://",
	"Host=db Password=s3cret":                                "write postgres://",
	`"postgres://app:s3cret@db/shop?sslmode=disable`:         "write postgres://",
	"app:s3cret@db/shop?sslmode=disable":                     "write postgres://",
	"host=db user= password=s3cret":                          "write postgres://",
	"dbname=postgres://app:s3cret@db/shop":                   "write postgres://",
	"postgres://db/shop&password=s3cret":                     "write postgres://",
	"postgres://app:a@s3cret@db/shop":                        "write @ as %40",
	"postgres://app:a@s3cret/b@db/shop":                      "write @ as %40",
	"postgres://app:12/s3cret@db/shop":                       "write @ as %40",
	"postgres://app:12/s3cret?a=b@db":                        "write postgres://",
	"postgres://app:12/s3cret?a=b@db:5432?sslmode=disable":   "write that @ as %40",
	"postgres://app:12/s3cret?role=b@db/shop":                "write @ as %40",
	"postgres://app:12/s3cret?a=b@db/shop":                   "write postgres://",
	"postgres://app:s3cret@db/shop?sslaccept=strict":         "write sslmode",
	`""`: "is blank",
}

func TestConnectionStringsThatAreRefused(t *testing.T) {
	for dsn, want := range refusedDSNs {
		quoted := fmt.Sprintf("%q", dsn)
		got := errorsOf(t, "sink: {file: f}\nstate: {store: postgres, dsn: "+quoted+"}\ndatabases: [{name: a, slot: s, publication: p, dsn: "+quoted+"}]")
		if strings.Count(got, want) != 2 || strings.Contains(got, "s3cret") {
			t.Errorf("%s: got %s, want %q for both", dsn, got, want)
		}
	}
}

func TestAPasswordApartFromTheDSN(t *testing.T) {
	hermetic(t)
	const password = `it's\x @/`
	text := "sink: {file: f}\nstate: {store: postgres, dsn: host=a, password: '${PW}'}\n" +
		"databases: [{name: a, slot: s, publication: p, dsn: 'host=b password=old', password: '${PW}'}]"
	c, err := Parse("w.yaml", []byte(text), func(string) (string, bool) { return password + "\n", true })
	if err != nil {
		t.Fatal(err)
	}
	for _, connConfig := range []func() (*pgx.ConnConfig, error){c.State.ConnConfig, c.Databases[0].ConnConfig} {
		if got, err := connConfig(); err != nil || got.Password != password {
			t.Errorf("got %+v, %v", got, err)
		}
	}
	got := errorsOf(t, "sink: {file: f}\nstate: {store: postgres, password: a}\ndatabases: [{name: a, slot: s, publication: p, dsn: host=b, password: a, password_file: b}]")
	if !strings.Contains(got, "state.password needs state.dsn") || !strings.Contains(got, "password_file must not be set together with password") {
		t.Errorf("got %s", got)
	}
}

func TestSecretFilesAsEditorsSaveThem(t *testing.T) {
	hermetic(t)
	for _, content := range []string{"pw", "pw\r\n", "\ufeffpw\n", "pw\n\n", "pw\r\n  \r\n\r\n", "\xff\xfep\x00w\x00\r\x00\n\x00"} {
		path := write(t, "secret", content)
		c, err := (&Database{DSNFile: write(t, "dsn", "\ufeff"+plainURL+"\r\n\r\n"), PasswordFile: path}).ConnConfig()
		if err != nil {
			t.Fatal(err)
		}
		_, _, sasl, _ := (&SASL{Mechanism: "PLAIN", PasswordFile: path}).Load()
		token, _ := ReadOAuthToken(oauthPath, &OAuth{TokenFile: path})
		if c.Password != "pw" || sasl != "pw" || token != "pw" {
			t.Errorf("%q: got %q, %q and %q", content, c.Password, sasl, token)
		}
	}
}

func TestCertificatesWithAByteOrderMark(t *testing.T) {
	marked := func(path string) string {
		data, err := input.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return write(t, "marked", "\ufeff"+string(data))
	}
	certificate, key := keyPair(t)
	if _, err := (&TLS{Enabled: true, CAFile: marked(certificate), CertFile: marked(certificate), KeyFile: marked(key)}).Load(); err != nil {
		t.Error(err)
	}
}

// FuzzDSN takes any text as a connection string, and as the password in each driver's form.
func FuzzDSN(f *testing.F) {
	for _, table := range []map[string]string{translated, refusedDSNs} {
		for dsn := range table {
			f.Add(dsn)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, ignored, err := parseDSN(text); strings.Contains(fmt.Sprint(ignored, err), "s3cret") {
			t.Errorf("got %q, %v", ignored, err)
		}
		if text == "" || strings.ContainsFunc(text, unicode.IsControl) {
			return
		}
		for _, dsn := range []string{
			`"postgresql+psycopg://app:` + strings.ReplaceAll(url.QueryEscape(text), "+", "%20") + `@db/shop"`,
			"jdbc:postgresql://db/shop?user=app&password=" + url.QueryEscape(text),
			`Host=db;Password="` + strings.ReplaceAll(text, `"`, `""`) + `";Database=shop;Username=app`,
		} {
			if c, _, err := parseDSN(dsn); err != nil || c.Password != text || c.User+c.Host+c.Database != "appdbshop" {
				t.Errorf("%q: got %+v, %v", dsn, c, err)
			}
		}
	})
}
