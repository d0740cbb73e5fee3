package config

import (
	"net/http"
	"reflect"
	"strings"
)

// OAuthBearer is the SASL mechanism that authenticates with a token.
const OAuthBearer = "OAUTHBEARER"

// OAuth says where bearer tokens come from. Exactly one of TokenFile and TokenURL is set.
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

// ReadOAuthToken returns what TokenFile holds now. path is the YAML path of the section.
func ReadOAuthToken(path string, o *OAuth) (string, error) {
	return readToken(path+".token_file", o.TokenFile)
}

// LoadOAuth returns an HTTP client for TokenURL, and the client secret. It reads the files on every call.
// path is the YAML path of the section.
func LoadOAuth(path string, o *OAuth) (client *http.Client, secret string, err error) {
	secret = o.ClientSecret.Reveal()
	if o.ClientSecretFile != "" {
		secret, err = readSecret(path+".client_secret_file", o.ClientSecretFile)
	}
	if err == nil {
		client, err = httpClient(path, TLS{CAFile: o.CAFile})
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
	d.tokenSource(oauthPath, o)
}

// tokenSource checks where the tokens of the section at path come from.
func (d *document) tokenSource(path string, o *OAuth) {
	switch {
	case !d.oneOf(path, "token_file", o.TokenFile != "", "token_url", o.TokenURL != ""):
	case o.TokenFile != "":
		if !reflect.DeepEqual(*o, OAuth{TokenFile: o.TokenFile, Extensions: o.Extensions}) {
			d.errorf(path+".token_file", "must not be set together with other keys than extensions")
		}
		_, err := ReadOAuthToken(path, o)
		d.unusable(err)
	default:
		d.url(path+".token_url", o.TokenURL, true, o.CAFile != "")
		if o.ClientID == "" {
			d.errorf(path+".client_id", "is required with token_url")
		}
		d.oneOf(path, "client_secret", o.ClientSecret != "", "client_secret_file", o.ClientSecretFile != "")
		_, _, err := LoadOAuth(path, o)
		d.unusable(err)
	}
}
