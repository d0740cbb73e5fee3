package setup

import (
	"context"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/replication"
)

// ensureRole creates walferry's role, grants its missing privileges, and connects as that role. replicates adds the right to
// replicate. Without --admin-dsn it does nothing.
func (s *target) ensureRole(ctx context.Context, replicates bool) error {
	if s.DB.Admin == nil {
		return nil
	}
	own, err := s.DB.ConnConfig()
	if err != nil {
		return err
	}
	create := "CREATE ROLE " + s.role + " LOGIN"
	if own.Password != "" {
		create += " PASSWORD " + pg.QuoteLiteral(scramSHA256(own.Password))
	}
	database := pg.QuoteIdentifier(s.owner.Config().Database)
	replicate := replication.GrantSQL(ctx, s.owner, own.User)
	toReplicate := []string{"LOGIN", "REPLICATION"}
	if strings.HasPrefix(replicate, "GRANT") {
		toReplicate = []string{"membership in rds_replication"}
	}
	var change roleChange
	defer func() { s.reportRole(change) }() // also if a later statement fails
	for _, right := range []struct {
		missing, grant, did string
		attributes          []string
	}{
		{"not exists(select from pg_catalog.pg_roles where rolname = $1)", create, "created role " + s.role, []string{"LOGIN"}},
		{
			fmt.Sprint(replicates) + ` and not exists(select from pg_catalog.pg_roles r where rolname = $1 and (rolsuper or rolreplication or exists(
				select from pg_catalog.pg_auth_members m join pg_catalog.pg_roles g on g.oid = roleid where member = r.oid and g.rolname = 'rds_replication')))`,
			replicate, "gave role " + s.role + " the permission to replicate", toReplicate,
		},
		{
			fmt.Sprint(s.DB.Database.AWSIAM, ` and not exists(select from pg_catalog.pg_roles where rolname = 'rds_iam' and pg_has_role($1, oid, 'MEMBER'))`),
			"GRANT rds_iam TO " + s.role, "let role " + s.role + " log in by IAM",
			[]string{"membership in rds_iam"},
		},
		{
			"not has_database_privilege($1, current_database(), 'CONNECT')",
			"GRANT CONNECT ON DATABASE " + database + " TO " + s.role, "let role " + s.role + " connect to database " + database, nil,
		},
	} {
		missing, err := s.ask(ctx, "role "+s.role, "/* walferry:role */ select "+right.missing, own.User)
		if err == nil && missing {
			report := s.granted
			if right.attributes != nil {
				report = s.detail
			}
			if err = searchpath.Exec(ctx, s.owner, right.grant); err == nil {
				report(right.did)
				change.created = change.created || right.grant == create
				change.attributes = append(change.attributes, right.attributes...)
			}
		}
		if refused, ok := errors.AsType[*pgconn.PgError](err); ok && right.grant == create && own.Password != "" && refusesHash(refused) {
			return hint.Errorf("walferry sends only a hash of the password, which some providers refuse, such as Neon. Then create the role yourself, "+
				"in the provider's console or by CREATE ROLE "+s.role+" LOGIN PASSWORD '…', and run `walferry init` again", "create role %s: %v", s.role, err)
		}
		if err != nil {
			advice := "use an administrator who may create roles and grant their rights"
			if right.grant == replicate {
				advice = "the administrator must be able to replicate too: " + replication.GrantSQL(ctx, s.owner, s.owner.Config().User) +
					"; -- as a superuser, or on a managed service as its administrator (docs/guides/providers.md)"
			}
			return s.explain(fmt.Errorf("set up role %s: %w", s.role, err), advice)
		}
	}
	return s.connectOwn(ctx)
}

// roleChange is what ensureRole has done to the role itself. That holds in all databases, and outlasts `walferry drop`.
type roleChange struct {
	created    bool
	attributes []string // and memberships
}

func (s *target) reportRole(change roleChange) {
	attributes := strings.Join(slices.Compact(change.attributes), ", ")
	switch {
	case change.created:
		s.did("created role " + s.role + " with " + attributes)
	case attributes != "":
		s.did("changed role " + s.role + ", which now has " + attributes)
	}
}

// noteSuperuser tells the user if walferry's role is a superuser, and so has more privileges than it needs.
func (s *target) noteSuperuser(context.Context) error {
	if s.conn.PgConn().ParameterStatus("is_superuser") == "on" {
		s.detail("note: the dsn names a superuser. For production, put a dedicated role into the dsn, and run `walferry init` again with --admin-dsn")
	}
	return nil
}

// cannotLogIn reports whether the server rejects the role or its password.
func cannotLogIn(err error) bool {
	return match.SQLClass(pgerrcode.InvalidAuthorizationSpecification)(err)
}

// refusesHash reports whether an error of CREATE ROLE may be that of a check which needs the password itself.
func refusesHash(e *pgconn.PgError) bool {
	return match.SQLState(pgerrcode.InternalError, pgerrcode.InvalidParameterValue,
		pgerrcode.FeatureNotSupported, pgerrcode.RaiseException)(e)
}

// scramSHA256 returns the SCRAM-SHA-256 verifier that Postgres stores for a password. Sending the verifier keeps the password out of server logs.
func scramSHA256(password string) string {
	const iterations = 4096
	salt := make([]byte, 16)
	_, _ = rand.Read(salt)                                                       // crypto/rand.Read never fails
	salted, _ := pbkdf2.Key(sha256.New, password, salt, iterations, sha256.Size) // fails only in FIPS mode, and not with SHA-256
	key := func(name string) []byte {
		mac := hmac.New(sha256.New, salted)
		mac.Write([]byte(name))
		return mac.Sum(nil)
	}
	stored := sha256.Sum256(key("Client Key"))
	b64 := base64.StdEncoding.EncodeToString
	return fmt.Sprintf("SCRAM-SHA-256$%d:%s$%s:%s", iterations, b64(salt), b64(stored[:]), b64(key("Server Key")))
}
