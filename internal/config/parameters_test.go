package config

import (
	"crypto/tls"
	"maps"
	"slices"
	"strings"
	"testing"
)

// Each parameter of libpq 14 to 18, and what becomes of it. None reaches the server that does not know it.
func TestEveryParameterOfLibpq(t *testing.T) {
	for parameters, want := range map[string]string{
		"passfile=/nowhere connect_timeout=5 dbname=d user=u password=p port=5432 client_encoding=UTF8 options='-c geqo=off' application_name=a": "works",
		"channel_binding=prefer require_auth=scram-sha-256 target_session_attrs=any min_protocol_version=3.0 max_protocol_version=3.2":           "works",
		"sslmode=require sslcertmode=allow sslnegotiation=postgres sslsni=1 sslpassword=p krbsrvname=postgres":                                   "works",
		"hostaddr=127.0.0.1": "works",
		"ssl_min_protocol_version=TLSv1.3 ssl_max_protocol_version=TLSv1.3": "works",
		"keepalives=1":                   "ignored",
		"keepalives_idle=1":              "ignored",
		"keepalives_interval=1":          "ignored",
		"keepalives_count=1":             "ignored",
		"tcp_user_timeout=1":             "ignored",
		"fallback_application_name=a":    "ignored",
		"gssencmode=prefer":              "ignored",
		"gssencmode=disable":             "ignored",
		"gsslib=gssapi":                  "ignored",
		"gssdelegation=1":                "ignored",
		"load_balance_hosts=random":      "ignored",
		"replication=database":           "ignored",
		"sslcompression=0":               "ignored",
		"sslkeylogfile=/tmp/keys":        "ignored",
		"pool_max_conns=4":               "ignored",
		"statement_cache_mode=describe":  "ignored",
		"gssencmode=require":             "rejected",
		"hostaddr=127.0.0.1,127.0.0.2":   "rejected",
		"ssl_min_protocol_version=TLSv1": "rejected",
		"sslcrl=/nowhere":                "rejected",
		"sslcrldir=/nowhere":             "rejected",
		"requirepeer=postgres":           "rejected",
		"scram_client_key=k":             "rejected",
		"scram_server_key=k":             "rejected",
		"oauth_issuer=i":                 "rejected",
		"oauth_client_id=i":              "rejected",
		"oauth_client_secret=hunter2":    "rejected",
		"oauth_ca_file=f":                "rejected",
		"oauth_scope=s":                  "rejected",
	} {
		t.Run(parameters, func(t *testing.T) {
			hermetic(t)
			db := Database{Name: "shop", DSN: Secret("host=db " + parameters)}
			config, dropped, err := db.connConfig()
			got := "works"
			switch {
			case err != nil:
				got = "rejected"
				name, _, _ := strings.Cut(parameters, "=")
				if text := err.Error(); !strings.HasPrefix(text, "dsn ") || !strings.Contains(text, name) || strings.Contains(text, "hunter2") {
					t.Errorf("the error is %s, and does not name %s", text, name)
				}
			case len(dropped) > 0:
				got = "ignored"
			}
			if got != want {
				t.Errorf("%s, want %s", got, want)
			}
			if err != nil {
				return
			}
			for _, name := range slices.Collect(maps.Keys(config.RuntimeParams)) {
				if !slices.Contains([]string{"application_name", "client_encoding", "options"}, name) {
					t.Errorf("%s is sent to the server", name)
				}
			}
		})
	}
}

// With hostaddr the host is not looked up, and TLS verifies its name all the same.
func TestHostaddr(t *testing.T) {
	hermetic(t)
	t.Setenv("PGSSLMINPROTOCOLVERSION", "TLSv1.3")
	db := Database{DSN: "host=a.example,b.example,localhost hostaddr=192.0.2.1,2001:db8::1, port=1,2,3 sslmode=prefer"}
	config, err := db.ConnConfig()
	if err != nil {
		t.Fatal(err)
	}
	for host, want := range map[string]string{"a.example": "192.0.2.1", "b.example": "2001:db8::1"} {
		if got, err := config.LookupFunc(t.Context(), host); err != nil || !slices.Equal(got, []string{want}) {
			t.Errorf("%s is at %q, %v, want %s", host, got, err, want)
		}
	}
	if got, err := config.LookupFunc(t.Context(), "localhost"); err != nil || len(got) == 0 {
		t.Errorf("the host without an address is at %q, %v", got, err)
	}
	if config.TLSConfig.MinVersion != tls.VersionTLS13 || config.Fallbacks[1].TLSConfig.MinVersion != tls.VersionTLS13 {
		t.Error("PGSSLMINPROTOCOLVERSION has no effect")
	}
}
