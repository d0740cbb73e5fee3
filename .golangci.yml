# The linters that guard this code. Each one is here because it has caught, or
# would catch, a real defect; style without consequence is left to the formatters.
version: "2"

run:
  build-tags: [browser, capture, debezium, engine, faults, helm, interop, kubernetes, memory, mirrormaker, moto, patroni, pooler, profile, prometheus, python, rabbitmq, redis, release, snippets, speed, webhook]

linters:
  default: none
  enable:
    - bodyclose # an unread response body leaks its connection
    - copyloopvar # a loop copy that Go 1.22 made pointless
    - errcheck # an ignored error is a lost event
    - errorlint # == and type switches do not see through %w
    - forbidigo # calls that have no place here, see the list below
    - govet
    - ineffassign
    - misspell
    - nolintlint # an exception names its linter and says why
    - revive
    - staticcheck
    - unconvert
    - unused

  settings:
    errcheck:
      exclude-functions:
        # Closing a response body after reading it tells nothing new.
        - (io.ReadCloser).Close
        # The peer went away, or the formatter's caller sees the error itself.
        - fmt.Fprint(net/http.ResponseWriter)
        - fmt.Fprintf(net/http.ResponseWriter)
        - fmt.Fprintln(net/http.ResponseWriter)
        - io.WriteString(fmt.State)

    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.Sleep$
          msg: wait for a state, a timer or the context
        - pattern: ^fmt\.Print(f|ln)?$
          msg: log, or write to an io.Writer that the caller gave
        - pattern: ^fmt\.Fprint(f|ln)?$
          msg: printf escapes the control characters of names
        - pattern: ^context\.(Background|TODO)$
          msg: take the caller's context

    govet:
      enable:
        - nilness
        - unusedwrite

    nolintlint:
      require-explanation: true
      require-specific: true

    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: context-keys-type
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: errorf
        - name: exported
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: redefines-builtin-id
        - name: superfluous-else
        - name: time-naming
        - name: unexported-return
        - name: unreachable-code
        - name: var-declaration

    staticcheck:
      checks:
        - all
        - -ST1000 # revive's package-comments says it better
        - -ST1003 # initialisms follow Postgres' and Kafka's own names
        - -ST1016
        - -ST1020 # revive's exported covers the comment forms
        - -ST1021
        - -ST1022
        - -QF1001 # De Morgan's form is not always the one to read
        - -QF1008 # naming the embedded field can be the clearer form

  exclusions:
    generated: strict
    rules:
      # A test needs no doc comments. It has no caller to take a
      # context from where t.Context() is already over, as in t.Cleanup. It may let time pass.
      # The same holds for the harness world.
      - path: _test\.go$|^internal/testkit/world/
        linters: [revive]
        text: ^(exported|package-comments)
      - path: _test\.go$|^internal/testkit/world/
        linters: [forbidigo]
        text: (context\.Background|fmt\.Print|time\.Sleep)
      - path: _test\.go$|^internal/testkit/world/
        linters: [errcheck]
        text: \b(Close|Setenv|Unsetenv)\b
      # Only the commands of walferry write users' names to a terminal.
      - path-except: ^cmd/walferry/
        linters: [forbidigo]
        text: fmt\.Fprint
      - path: _test\.go$
        linters: [forbidigo]
        text: fmt\.Fprint
      # These files with build tags are older than their linting: they must compile and pass vet. Do not add to the list.
      - path: ^(bench/(equal|equal_rows|switch)|test/services/\w+_speed|test/integration/\w+/\w+/(matrix_\w+|reconcile_million|capture\w*|interop|letters_memory|snippets))_test\.go$
        linters: [bodyclose, copyloopvar, errcheck, errorlint, forbidigo, ineffassign, misspell, nolintlint, revive, staticcheck, unconvert, unused]
      # A command owns standard output and the first context.
      - path: ^cmd/
        linters: [forbidigo]
        text: (fmt\.Print|context\.Background)
      # A terminal that went away is not an error worth an exit code.
      - path: ^cmd/
        linters: [errcheck]
        text: fmt\.Fprint

formatters:
  enable:
    - gci
    - gofumpt
  settings:
    gci:
      sections:
        - standard
        - default
        - prefix(github.com/walferry/walferry) # bench, a module of its own, imports it too
    gofumpt:
      module-path: github.com/walferry/walferry
  exclusions:
    generated: strict

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
