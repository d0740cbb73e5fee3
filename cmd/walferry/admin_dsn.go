package main

import (
	"fmt"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
)

// adminFlags adds --admin-dsn and --admin-dsn-file to cmd. The returned function parses the administrator's DSN from these flags or from
// WALFERRY_ADMIN_DSN. If none of them is set, it returns nil.
func adminFlags(cmd *command) func([]config.Database) (*pgx.ConnConfig, error) {
	const variable = "WALFERRY_ADMIN_DSN"
	dsn := cmd.Flags().String("admin-dsn", "", "`DSN` of an administrator, without a pooler, for steps that need more permissions; to hide its password, set "+variable)
	file := cmd.Flags().String("admin-dsn-file", "", "`file` that contains the administrator's DSN")
	hasWarned := false
	return func(databases []config.Database) (*pgx.ConnConfig, error) {
		if *dsn == "" && *file == "" {
			*dsn = os.Getenv(variable)
		}
		if *dsn == "" && *file == "" {
			return nil, nil
		}
		for _, other := range databases[1:] {
			if !config.SameServer(databases[0], other) {
				return nil, &usageError{fmt.Errorf("an administrator's DSN is for one server, and databases %s and %s differ in host or port: choose one with --database",
					databases[0].Name, other.Name)}
			}
		}
		cfg, warnings, err := config.ParseAdminDSN(config.Secret(*dsn), *file)
		if err != nil {
			return nil, &usageError{fmt.Errorf("the administrator's DSN: %w", err)}
		}
		if !hasWarned { // repair asks once for each database
			for _, text := range warnings {
				printf(fitted(cmd.ErrOrStderr()), "warning: the administrator's DSN %s\n", text)
			}
			hasWarned = true
		}
		return cfg, nil
	}
}
