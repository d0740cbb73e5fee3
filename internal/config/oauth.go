package config

import (
	"net/http"
	"reflect"
	"strings"
)

// OAuthBearer is the SASL mechanism that authenticates with a token.
const OAuthBearer = "OAUTHBEARER"

// OAuth says where the tokens for OAUTHBEARER come from. Exactly one of TokenFile and TokenURL is set.
type OAuth struct {
	// TokenFile holds a token. Another program must replace it before it expires.
	TokenFile string `yaml:"token_file"`
	// TokenURL is a token endpoint for the client-credentials flow. It needs ClientID, and one of ClientSecret and ClientSecretFile.
	TokenURL         string `yaml:"token_url"`
	ClientID         string `yaml:"client_id"`
	ClientSecret     Secret `yaml:"client_secret"`
	ClientSecretFile string `yaml:"client_secret_file"`
	// Parameters are added to the request for a token, for example scope or audience.
	Parameters map[string]string `yaml:"parameters"`
	// CAFile holds the PEM CA certificates that verify the endpoint's certificate. Default: the system's root CAs.
	CAFile string `yaml:"ca_file"`
	// Extensions are sent to the brokers together with the token.
	Extensions map[string]string `yaml:"extensions"`
}

const oauthPath = "kafka.sasl.oauth"

// ReadToken returns what TokenFile holds now.
func (o *OAuth) ReadToken() (string, error) { return readToken(oauthPath+".token_file", o.TokenFile) }

// Load returns an HTTP client for TokenURL, and the client secret. It reads the files on every call.
func (o *OAuth) Load() (client *http.Client, secret string, err error) {
	if secret = o.ClientSecret.Reveal(); o.ClientSecretFile != "" {
		secret, err = readSecret(oauthPath+".client_secret_file", o.ClientSecretFile)
	}
	if err == nil {
		client, err = httpClient(oauthPath, TLS{CAFile: o.CAFile})
	}
	return client, secret, err
}

func (d kafkaRules) oauth(s *SASL) {
	o := &s.OAuth
	if s.Username != "" || s.Password != "" || s.PasswordFile != "" {
		d.errorf("kafka.sasl.mechanism", "is OAUTHBEARER, which has no username and password: use kafka.sasl.oauth")
	}
	for name, value := range o.Extensions {
		if name == "auth" || !consistsOf(name, lower+strings.ToUpper(lower)) || !isPrintable(value) { // RFC 7628, section 3.1
			d.errorf(oauthPath+".extensions."+name, "must have a name of letters other than auth, and a value of printable ASCII")
		}
	}
	switch {
	case !d.oneOf(oauthPath, "token_file", o.TokenFile != "", "token_url", o.TokenURL != ""):
	case o.TokenFile != "":
		if !reflect.DeepEqual(*o, OAuth{TokenFile: o.TokenFile, Extensions: o.Extensions}) {
			d.errorf(oauthPath+".token_file", "must not be set together with other keys than extensions")
		}
		_, err := o.ReadToken()
		d.unusable(err)
	default:
		d.url(oauthPath+".token_url", o.TokenURL, true, o.CAFile != "")
		if o.ClientID == "" {
			d.errorf(oauthPath+".client_id", "is required with token_url")
		}
		d.oneOf(oauthPath, "client_secret", o.ClientSecret != "", "client_secret_file", o.ClientSecretFile != "")
		_, _, err := o.Load()
		d.unusable(err)
	}
}
