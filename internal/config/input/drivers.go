package input

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// pair is a parameter of a connection string.
type pair struct{ name, value string }

// libpqName returns libpq's name for a parameter of pgJDBC, Npgsql or PDO, or "" if it has none. name is the result of [squeeze].
func libpqName(name string) string {
	for libpq, others := range map[string]string{
		"host":                 "host server",
		"port":                 "port",
		"dbname":               "dbname database db",
		"user":                 "user username userid uid",
		"password":             "password pwd psw",
		"passfile":             "passfile",
		"application_name":     "applicationname",
		"options":              "options",
		"connect_timeout":      "connecttimeout timeout",
		"target_session_attrs": "targetservertype targetsessionattributes",
		"channel_binding":      "channelbinding",
		"gssencmode":           "gssencmode gssencryptionmode",
		"sslmode":              "sslmode",
		"sslnegotiation":       "sslnegotiation",
		"sslrootcert":          "sslrootcert rootcertificate",
		"sslcert":              "sslcert sslcertificate",
		"sslkey":               "sslkey",
		"sslpassword":          "sslpassword",
	} {
		if slices.Contains(strings.Fields(others), name) {
			return libpq
		}
	}
	return ""
}

// driverOptions are the parameters that tune a driver's pool, statements and types. None of them says where to connect, or how securely.
const driverOptions = "currentSchema searchPath socketTimeout loginTimeout commandTimeout cancellationTimeout tcpKeepAlive keepalive " +
	"prepareThreshold preparedStatementCacheQueries preparedStatementCacheSizeMiB preferQueryMode reWriteBatchedInserts stringtype binaryTransfer " +
	"defaultRowFetchSize autosave assumeMinServerVersion loggerLevel logServerErrorDetail loadBalanceHosts hostRecheckSeconds " +
	"characterEncoding useUnicode serverTimezone timezone encoding clientEncoding " +
	"pooling minPoolSize maxPoolSize minimumPoolSize maximumPoolSize connectionIdleLifetime connectionPruningInterval connectionLifetime " +
	"includeErrorDetail logParameters persistSecurityInfo enlist multiplexing noResetOnClose maxAutoPrepare autoPrepareMinUsages " +
	"readBufferSize writeBufferSize trustServerCertificate"

// squeeze returns a name in lower case, without spaces and underscores.
func squeeze(name string) string {
	return strings.ToLower(strings.NewReplacer(" ", "", "_", "").Replace(name))
}

// IsDriverKey reports whether name is how another driver, or somebody with a shift key, spells a parameter that says where and as who to connect.
func IsDriverKey(name string) bool {
	return slices.Contains([]string{"host", "port", "dbname", "user", "password", "sslmode"}, libpqName(squeeze(name)))
}

// translate adds the pairs of a driver's connection string to settings, under libpq's names.
func translate(driver string, pairs []pair, settings map[string]string) (ignored []string, err error) {
	for i, p := range pairs {
		name := libpqName(squeeze(p.name))
		switch option, harmless := Choice(squeeze(p.name), strings.Fields(driverOptions)...); {
		case harmless:
			ignored = append(ignored, option)
		case p.name == "ssl": // pgJDBC then checks certificate and host name, unlike libpq. Wherever sslmode stands, it wins.
			if !strings.EqualFold(p.value, "false") {
				settings["sslmode"] = cmp.Or(settings["sslmode"], "verify-full")
			}
		case name == "":
			return nil, fmt.Errorf("is a connection string of %s whose parameter number %d walferry cannot translate: remove it, or write %s", driver, i+1, DSNForm)
		case slices.Contains([]string{"sslmode", "target_session_attrs", "channel_binding", "gssencmode", "sslnegotiation"}, name):
			value := strings.ToLower(p.value)
			settings[name] = cmp.Or(map[string]string{
				"verifyca": "verify-ca", "verifyfull": "verify-full", "master": "primary", "preferprimary": "primary", "prefer-primary": "primary",
			}[value], value)
		default:
			settings[name] = p.value
		}
	}
	return ignored, nil
}

// keywords writes settings as libpq's key=value pairs. Each of the hosts may have a port of its own.
func keywords(settings map[string]string) string {
	hosts, ports := strings.Split(settings["host"], ","), []string{}
	for i, host := range hosts {
		name, port, err := net.SplitHostPort(strings.TrimSpace(host))
		if err != nil {
			name, port = strings.Trim(host, "[] "), settings["port"]
		}
		hosts[i], ports = name, append(ports, port)
	}
	settings["host"], settings["port"] = strings.Join(hosts, ","), strings.Join(ports, ",")
	var all []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if value := settings[name]; value != "" {
			all = append(all, name+"='"+strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value)+"'")
		}
	}
	return strings.Join(all, " ")
}

// fromJDBC translates what follows jdbc:postgresql://.
func fromJDBC(rest string) (dsn string, ignored []string, err error) {
	place, query, _ := strings.Cut(rest, "?")
	hosts, database, _ := strings.Cut(place, "/")
	database, err = url.QueryUnescape(database)
	malformed := err != nil || strings.ContainsAny(place, "@;")
	settings := map[string]string{"host": cmp.Or(hosts, "localhost"), "port": "5432", "dbname": database}
	var pairs []pair
	for text := range strings.FieldsFuncSeq(query, func(r rune) bool { return r == '&' }) {
		name, value, _ := strings.Cut(text, "=")
		value, err := url.QueryUnescape(value) // as in Java, a + is a space
		malformed = malformed || err != nil
		pairs = append(pairs, pair{name, value})
	}
	if malformed {
		return "", nil, errors.New("is not a JDBC URL such as jdbc:postgresql://host:port/database?user=name: write " + DSNForm)
	}
	if ignored, err = translate("JDBC", pairs, settings); err != nil {
		return "", nil, err
	}
	return keywords(settings), ignored, nil
}

// semicolonPair matches a pair of ADO.NET. Inside quotes, a quote is doubled.
var semicolonPair = regexp.MustCompile(`^([A-Za-z][\w ]*?)\s*=\s*(?:"((?:[^"]|"")*)"|'((?:[^']|'')*)'|([^;"'\s][^;]*?)?)\s*(?:;[;\s]*|$)`)

// semicolonPairs splits a connection string of ADO.NET. ok is false for libpq's pairs, even if a value has a semicolon: there, what follows
// the host is separated by a space.
func semicolonPairs(text string) (pairs []pair, ok bool) {
	if !strings.Contains(text, ";") {
		return nil, false
	}
	for text != "" {
		part := semicolonPair.FindStringSubmatch(text)
		if part == nil {
			return nil, false
		}
		p := pair{part[1], strings.ReplaceAll(part[2], `""`, `"`) + strings.ReplaceAll(part[3], "''", "'") + part[4]}
		if libpqName(squeeze(p.name)) == "host" {
			if ok = !strings.Contains(p.value, "="); !ok {
				return nil, false
			}
		}
		pairs, text = append(pairs, p), text[len(part[0]):]
	}
	return pairs, ok
}

// fromNpgsql translates the pairs of Npgsql, or those of PDO.
func fromNpgsql(pairs []pair) (dsn string, ignored []string, err error) {
	settings := map[string]string{"port": "5432"}
	if ignored, err = translate("Npgsql", pairs, settings); err != nil {
		return "", nil, err
	}
	return keywords(settings), ignored, nil
}
