//go:build interop

package setup

import (
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

// installed returns the path of something that `make test-all PART=interop` installs.
func (a application) installed(name string) string {
	a.T.Helper()
	dir := repo.Path(".cache/migration-tools")
	if _, err := os.Stat(filepath.Join(dir, "installed")); err != nil {
		a.T.Fatalf("%v: run `make test-all PART=interop`", err)
	}
	return filepath.Join(dir, name)
}

// try runs a tool in the directory of the test, with the variables of libpq for a role.
func (a application) try(role, program string, args ...string) (string, error) {
	a.T.Helper()
	u, err := url.Parse(a.DSN)
	a.Check(err)
	cmd := exec.CommandContext(a.T.Context(), program, args...)
	cmd.Dir = a.Dir
	cmd.Env = append(os.Environ(), "PGHOST="+u.Hostname(), "PGPORT="+u.Port(), "PGDATABASE="+a.Name, "PGUSER="+role)
	output, err := cmd.CombinedOutput()
	return string(output), err
}

func (a application) tool(role, program string, args ...string) {
	a.T.Helper()
	if output, err := a.try(role, program, args...); err != nil {
		a.T.Fatalf("%s %s: %v\n%s", program, args, err, output)
	}
}

func (a application) copyProject(name string) {
	a.Check(os.CopyFS(a.Dir, os.DirFS(filepath.Join("testdata", name))))
}

func (a application) save(name, text string) {
	a.Check(os.WriteFile(filepath.Join(a.Dir, name), []byte(text), 0o600))
}

// codeOfTheManual returns the block of Python in docs/guides/schema.md that has a text.
func (a application) codeOfTheManual(text string) string {
	page, err := os.ReadFile(manual + "guides/schema.md")
	a.Check(err)
	for _, block := range regexp.MustCompile("(?s)```python\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], text) {
			return block[1]
		}
	}
	a.T.Fatalf("the manual has no code with %s", text)
	return ""
}

// project is an application's migrations. At first they create only its table.
type project struct {
	folder  string // in testdata
	migrate func(a application, role string)
	add     func(a application, sql string) // adds a migration
	reset   func(a application, role string)
}

// use follows docs/guides/schema.md. The SQL is printed in one database, and runs in another, whose role may create no role.
func (p project) use(developer application, source string) {
	developer.copyProject(p.folder)
	p.migrate(developer, developer.ownedByOrdinaryRole())
	developer.configNew(developer.DSNOf(developer.Name), source+" --table outbox --admin-dsn "+developer.DSN)
	script := developer.Do(0, "init --print")

	a := newApplication(site.New(developer.T))
	a.copyProject(p.folder)
	role := a.ownedByOrdinaryRole()
	p.add(a, script)
	text, err := os.ReadFile(developer.Path)
	a.Check(err)
	ownRole := developer.Name + "@" // it stays
	a.save("walferry.yaml", strings.NewReplacer(ownRole, ownRole, developer.Name, a.Name, developer.Dir, a.Dir).Replace(string(text)))
	setUp := "init --admin-dsn " + a.DSN
	var events []string
	for _, event := range []string{"a1", "a2"} {
		a.Do(1, setUp, migrateFirst)
		p.migrate(a, role)
		a.Do(0, setUp)
		if got := a.Query("SELECT pg_typeof(max(id)) FROM outbox"); got != "bigint" {
			a.T.Errorf("the id has the type %s, want the application's bigint", got)
		}
		events = append(events, event)
		a.publishes(events...)
		p.reset(a, role)
		setUp = "repair --yes --admin-dsn " + a.DSN
	}
}

func TestToolDjango(t *testing.T) {
	manage := func(a application, role string, args ...string) {
		a.tool(role, a.installed("python/bin/python"), append([]string{"-m", "django"}, append(args, "--settings", "settings")...)...)
	}
	withBothSources(t, project{
		folder: "django",
		migrate: func(a application, role string) {
			manage(a, role, "migrate")
			manage(a, role, "makemigrations", "--check", "--dry-run")
		},
		add: func(a application, sql string) {
			a.save("shop/migrations/walferry.sql", sql)
			a.save("shop/migrations/0002_walferry.py", a.codeOfTheManual("RunSQL"))
		},
		reset: func(a application, role string) { // Django has no command for it
			server := &site.Site{T: a.T, DSN: strings.Replace(a.DSN, "/"+a.Name+"?", "/postgres?", 1)}
			server.Exec("DROP DATABASE " + a.Name + " WITH (FORCE)")
			server.Exec("CREATE DATABASE " + a.Name + " OWNER " + role)
			a.Exec("SELECT") // forgets the connection to the former database
		},
	}.use)
}

func TestToolFlyway(t *testing.T) {
	flyway := func(command string) func(application, string) {
		return func(a application, role string) {
			a.tool(role, "java", "-XX:TieredStopAtLevel=1", "-cp", a.installed("java/*"), "Migrate.java", command)
		}
	}
	withBothSources(t, project{
		folder:  "flyway",
		migrate: flyway("migrate"),
		add:     func(a application, sql string) { a.save("sql/V2__walferry.sql", sql) },
		reset:   flyway("clean"),
	}.use)
}

// The model has the five documented columns of the table that init creates.
func TestToolAlembic(t *testing.T) {
	withBothSources(t, func(a application, source string) {
		a.copyProject("alembic")
		a.Check(os.Mkdir(filepath.Join(a.Dir, "versions"), 0o700))
		a.configNew(a.DSN, source)
		a.Do(0, "init")
		alembic := a.installed("python/bin/alembic")

		a.save("filters.py", "include_name = None\ninclude_object = None\n")
		proposed, err := a.try("postgres", alembic, "check")
		if err == nil || !strings.Contains(proposed, "remove_column") || !strings.Contains(proposed, "walferry_state") {
			a.T.Errorf("without the settings: got %v, want a proposal to drop walferry's columns and tables:\n%s", err, proposed)
		}

		a.save("filters.py", a.codeOfTheManual("include_object"))
		a.tool("postgres", alembic, "check")
		a.Exec("ALTER TABLE outbox DROP COLUMN type")
		if proposed, _ := a.try("postgres", alembic, "check"); !strings.Contains(proposed, "add_column") {
			a.T.Errorf("the settings hide the model's own columns:\n%s", proposed)
		}
	})
}
