package config

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config/input"
)

// otherDriver is the reason for ignoring a parameter.
const otherDriver = "it is an option of another driver"

// parseDSN parses every connection string that walferry is given. ignored has a warning for each parameter without an effect.
func parseDSN(text string) (config *pgx.ConnConfig, ignored []string, err error) {
	dsn, foreign, err := input.DSN(text)
	if err != nil {
		return nil, nil, err
	}
	if config, err = pgx.ParseConfig(dsn); err != nil {
		return nil, nil, explain(dsn, err)
	}
	if misread(dsn, config) {
		return nil, nil, errors.New("has a part that is not where it belongs, perhaps after an empty value or in another driver's spelling: write " +
			input.DSNForm + ", or key=value pairs with spaces between them; in a URL, write @ as %40; a password with special characters is easier in password or password_file")
	}
	ignored, err = clientParameters(config)
	for _, name := range foreign {
		ignored = append(ignored, fmt.Sprintf("sets %s, which is ignored: %s", name, otherDriver))
	}
	return config, ignored, err
}

// settingName matches the names that Postgres allows for a setting, or for an option of its protocol.
var settingName = regexp.MustCompile(`^[A-Za-z_[:^ascii:]][\w$.[:^ascii:]]*$`)

// In most settings of a URL, an @ ends a password that has a / and a ?. These are the exceptions.
var (
	settingsWithText = []string{"application_name", "options"}
	// settingsWithNames may have an @, unless a / follows it as one follows a host.
	settingsWithNames = []string{
		"role", "session_authorization", "search_path", "default_tablespace", "temp_tablespaces", "default_text_search_config",
		"lc_messages", "lc_monetary", "lc_numeric", "lc_time",
	}
)

// userOfURL matches a URL up to the @ that ends its user and password.
var userOfURL = regexp.MustCompile(`^postgres://[^/@]*@`)

// parameterWithAt matches a parameter of a URL with an @ that is not written as %40. Its groups are the name, and what follows the @.
var parameterWithAt = regexp.MustCompile(`[?&]([^?&=]*)=[^&]*@([^&]*)`)

// passwordIsAParameter reports whether a URL has a setting whose @ can only be the end of a password.
func passwordIsAParameter(dsn string, config *pgx.ConnConfig) bool {
	if !queryInPassword.MatchString(dsn) {
		return false
	}
	afterUser := userOfURL.ReplaceAllString(dsn, "")
	for _, match := range parameterWithAt.FindAllStringSubmatch(afterUser, -1) {
		name, afterAt := match[1], match[2]
		_, isSetting := config.RuntimeParams[name]
		isText := slices.Contains(settingsWithText, strings.ToLower(name)) || reason(ignoredParameters, name) != ""
		isName := slices.Contains(settingsWithNames, strings.ToLower(name)) && !strings.Contains(afterAt, "/")
		isCustom := strings.Contains(name, ".")
		if isSetting && !isText && !isName && !isCustom {
			return true
		}
	}
	return false
}

// misread reports whether pgx has put a piece of a connection string in a place where it makes no sense. pgx takes any text before an = for
// the name of a setting. Such a piece may have the password, and errors and the server's log repeat names, hosts, user and database.
func misread(dsn string, config *pgx.ConnConfig) bool {
	for name := range config.RuntimeParams {
		if !settingName.MatchString(name) || input.IsDriverKey(name) {
			return true
		}
	}
	for _, h := range hosts(config) {
		if input.HasPassword(h.Host) || !strings.HasPrefix(h.Host, "/") && strings.ContainsAny(h.Host, "@;=") {
			return true
		}
	}
	for _, shown := range []string{config.User, config.Database, config.RuntimeParams["application_name"]} {
		if input.HasPassword(shown) || strings.Contains(shown, "://") && strings.Contains(shown, "@") {
			return true
		}
	}
	return passwordIsAParameter(dsn, config)
}
