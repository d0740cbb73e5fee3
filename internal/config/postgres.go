package config

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/config/input"
)

// connectTimeout is the per-host timeout for a DSN with several hosts and no connect_timeout. Without it, a host that hangs would use up the overall
// deadline, and the next host would never be tried.
const connectTimeout = 3 * time.Second

// ConnConfig returns new pgx connection settings, which the caller may modify. It reads dsn_file and password_file on every call, so call it for
// every connection. Errors name the database and the configuration key to fix, but never show its value.
func (db *Database) ConnConfig() (*pgx.ConnConfig, error) {
	config, _, err := db.connConfig()
	if err != nil {
		return nil, fmt.Errorf("database %q: %w", db.Name, err)
	}
	return config, nil
}

// connConfig returns the pgx connection settings of db, and a warning for each ignored DSN parameter. Its errors are of type *keyError.
func (db *Database) connConfig() (config *pgx.ConnConfig, ignored []string, err error) {
	key, dsn, err := db.readDSN()
	if err != nil {
		return nil, nil, err
	}
	if config, ignored, err = parseDSN(dsn); err != nil {
		return nil, nil, &keyError{key, err}
	}
	if len(hosts(config)) > 1 {
		config.ConnectTimeout = cmp.Or(config.ConnectTimeout, connectTimeout)
		if config.ValidateConnect == nil { // by default pgx would use the first reachable host, even if it is a standby
			config.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsPrimary
		}
	}
	config.Password = cmp.Or(input.Line(db.Password.Reveal()), config.Password)
	if err := db.logInByIAM(config); err != nil {
		return nil, nil, err
	}
	if db.PasswordFile != "" {
		if config.Password, err = readSecret("password_file", db.PasswordFile); err != nil {
			return nil, nil, err
		}
	}
	return config, ignored, nil
}

// checkedConnConfig is connConfig with all warnings about the DSN.
func (db *Database) checkedConnConfig() (config *pgx.ConnConfig, warnings []string, err error) {
	config, warnings, err = db.connConfig()
	if err == nil && plaintextPossible(config) {
		warnings = append(warnings, "may connect to another host without TLS: sslmode is disable, allow or prefer, which is the default; "+
			"use verify-full, or at least require")
	}
	return config, warnings, err
}

// ParseAdminDSN returns the settings for a DSN, or for the file that has it. It makes the checks of a DSN in the
// configuration. Each warning continues a sentence whose subject is the DSN.
func ParseAdminDSN(dsn Secret, file string) (config *pgx.ConnConfig, warnings []string, err error) {
	return (&Database{DSN: dsn, DSNFile: file}).checkedConnConfig()
}

// readDSN returns the connection string, and the key that it is from.
func (db *Database) readDSN() (key, dsn string, err error) {
	if db.DSNFile == "" {
		return "dsn", db.DSN.Reveal(), nil
	}
	dsn, err = readSecret("dsn_file", db.DSNFile)
	return "dsn_file", strings.TrimSpace(dsn), err
}

// explain replaces pgconn's error for an invalid connection string with one that is safe to print. pgconn redacts the passwords it recognises, but
// guarantees nothing for a malformed string, so its message is discarded.
func explain(err error) error {
	if file, ok := errors.AsType[*os.PathError](err); ok {
		return fmt.Errorf("needs a file that cannot be read (sslrootcert, sslcert, sslkey or servicefile): %w", file.Err)
	}
	return errors.New("must be postgres://user@host:port/database?sslmode=verify-full or key=value pairs: " +
		"percent-encode : / ? # % @ and spaces in a URL's password, or use password_file; check the PG* variables too")
}

// ways returns the connection attempts that pgx makes for config, in order. A host may appear twice: with TLS and without.
func ways(config *pgx.ConnConfig) []*pgconn.FallbackConfig {
	first := &pgconn.FallbackConfig{Host: config.Host, Port: config.Port, TLSConfig: config.TLSConfig}
	return append([]*pgconn.FallbackConfig{first}, config.Fallbacks...)
}

// hosts returns one entry for each host and port in config, dropping fallbacks that differ only in their TLS settings.
func hosts(config *pgx.ConnConfig) []*pgconn.FallbackConfig {
	return slices.CompactFunc(ways(config), func(a, b *pgconn.FallbackConfig) bool { return a.Host == b.Host && a.Port == b.Port })
}

// plaintextPossible reports whether config allows a connection to a remote host without TLS.
func plaintextPossible(config *pgx.ConnConfig) bool {
	return slices.ContainsFunc(ways(config), func(way *pgconn.FallbackConfig) bool {
		network, _ := pgconn.NetworkAddress(way.Host, way.Port)
		return way.TLSConfig == nil && network != "unix" && !isLoopback(way.Host)
	})
}
