# `make` alone lists the targets for every day. CONTRIBUTING.md describes the others, and test/parts/parts.yaml says which tests run when.

GO ?= go
VERSION ?= $(shell git describe --tags --match 'v*' --dirty 2>/dev/null || echo dev)
COMMIT ?= $(shell git rev-parse --verify --short HEAD 2>/dev/null || echo unknown)
TIME ?= 60s
SEEDS ?= 10000

# Without a usable home directory every cache moves under .cache: Go's, the
# linter's, and those of the servers.
ifneq ($(shell test -n "$$HOME" && test -w "$$HOME" && echo usable),usable)
export HOME := $(CURDIR)/.cache/home
endif

# Everything is compiled with the flags of the binary, because each other set of flags compiles all dependencies again.
# Go's own stamping runs git, also for tests, and fails where git distrusts the
# directory's owner. The version comes from VERSION, COMMIT and the source. vet is a part of lint.
export GOFLAGS := $(shell $(GO) env GOFLAGS) -buildvcs=false -trimpath -vet=off
export CGO_ENABLED := 0
LDFLAGS = -s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT)

# RACE=1 adds the race detector, which needs a C compiler. With it in xz, unpacking each Postgres would take half a minute.
TEST = $(if $(RACE),env CGO_ENABLED=1 )$(GO) test$(if $(RACE), -race -gcflags=github.com/xi2/xz=-race=false)

# The targets that install servers and tools.
include test/servers/tools.mk

goreleaser = PATH="$(CURDIR)/.cache/bin:$$PATH" .cache/bin/goreleaser-$(GORELEASER_VERSION)

# Without it, each package of tests builds the binary for itself.
with_binary = export WALFERRY_TEST_BINARY='$(CURDIR)/bin/walferry'

# The other modules of this repository. examples/shop/temporal is not among them, because its SDK takes minutes to compile.
MODULES := $(patsubst %/go.mod,%,$(wildcard */go.mod */*/go.mod))

# What test/servers/debian.sh has installed comes after the machine's own programs.
with_installed = for dir in chromium haproxy jq nginx pgpool redis-server; do PATH="$$PATH:$(CURDIR)/.cache/neighbours/$$dir/start"; done

# The servers of a run write 6 GB, most of it databases of a few rows: it goes to memory if there is room for twice as much.
in_memory = room=$$(df -Pk /dev/shm 2>/dev/null | awk 'NR == 2 {print $$4}'); \
	if [ "$${room:-0}" -gt 12582912 ]; then export WALFERRY_TEST_DATA="$${WALFERRY_TEST_DATA-/dev/shm}"; fi

# Tests change roles and settings of their servers, so folders take turns on servers that exist.
JOBS ?= $(if $(WALFERRY_TEST_POSTGRES)$(WALFERRY_TEST_KAFKA),1)
parts_flags = $(if $(RUN),-run '$(value RUN)') $(if $(FLAGS),-flags '$(FLAGS)') $(JOBS:%=-jobs %) $(if $(V),-v) $(if $(RECORD),-record)
run_parts = $(in_memory); $(with_binary); $(with_installed); $(GO) run ./test/parts $(parts_flags)

.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.NOTPARALLEL:

.PHONY: help
help:
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "%-10s %s\n", $$1, $$2}' $(MAKEFILE_LIST)
	@echo 'CONTRIBUTING.md has their variables, and the other targets.'

### Every day

.PHONY: build
build: ## Build bin/walferry
	$(GO) build -ldflags '$(LDFLAGS)' -o bin/ ./cmd/walferry ./cmd/walferry-demo

.PHONY: demo
demo: build ## Run the demo on this machine (SINK=nats|rabbitmq|webhook|sqs; SOURCE=poll)
	$(if $(filter rabbitmq,$(SINK)),sh test/servers/rabbitmq.sh)
	$(if $(filter sqs,$(SINK)),sh test/servers/elasticmq.sh)
	bin/walferry-demo $(EVENTS:%=--events %) $(SINK:%=--sink %) $(SOURCE:%=--source %)

# Without STYLE, the Temporal style runs if its server is installed.
shop_temporal = $(if $(STYLE),$(filter temporal,$(STYLE)),$(shell command -v temporal))
shop_flags = $(STYLE:%=--style %) $(SINK:%=--sink %) $(ORDERS:%=--orders %) $(if $(filter-out 0,$(FAULTS)),--faults) $(if $(REAL_KAFKA),--real-kafka) $(SHOP)

.PHONY: shop
shop: build $(if $(REAL_KAFKA),servers) ## Run the example shop (SINK=nats|rabbitmq; FAULTS=1)
	@$(if $(STYLE)$(shop_temporal),,echo 'shop: the style temporal is left out, because it needs the Temporal CLI: https://docs.temporal.io/cli')
	$(if $(filter rabbitmq,$(SINK)),sh test/servers/rabbitmq.sh)
	cd examples/shop/$(if $(shop_temporal),temporal,cmd/shop) && $(GO) build -o '$(CURDIR)/bin/shop' .
	@bin/shop $(shop_flags)

.PHONY: test
test: build ## Run the unit tests, and the main job on real Postgres and Kafka (needs Java 17+ and Maven)
	@$(run_parts) test $(ALSO)

.PHONY: test-all
test-all: $(if $(filter list,$(PART)),,build) ## Run more tests (PART=name; PART=list names the parts)
	@$(if $(filter list,$(PART)),$(GO) run ./test/parts -list,$(run_parts) $(or $(PART),regression))

# The linter's cache is keyed by the module, so one run for each module would analyse the same dependencies again and again.
# Only lint uses this workspace: everything else builds with the versions in each module's own go.mod.
LINT_WORKSPACE := $(CURDIR)/.cache/lint/go.work

.PHONY: lint
lint: $(GOLANGCI_LINT) ## Check the code: formatting, vet and linters
	mkdir -p '$(dir $(LINT_WORKSPACE))' && rm -f '$(LINT_WORKSPACE)'
	GOWORK='$(LINT_WORKSPACE)' $(GO) work init $(addprefix '$(CURDIR)'/,. $(MODULES))
	GOWORK='$(LINT_WORKSPACE)' $(GOLANGCI_LINT) run ./... $(MODULES:%=./%/...)

.PHONY: reference
reference: ## Generate the pages in docs/reference
	$(GO) generate ./internal/testkit/reference

.PHONY: docs
docs: $(ZENSICAL) ## Build the manual's site in dist/docs/site (needs Python 3.10+)
	rm -rf dist/docs
	$(GO) run ./docs/site dist/docs
	$(ZENSICAL) build --strict --config-file dist/docs/mkdocs.yml
	@echo 'To read it: python3 -m http.server --bind 127.0.0.1 --directory dist/docs/site'

.PHONY: bench
bench: servers build ## Measure walferry beside other relays (QUICK=1: in minutes)
	cd bench && $(GO) build -o ../bin/bench .
	bin/bench $(if $(QUICK),--quick) $(if $(PEERS),--peers) $(if $(BASE),--base $(BASE)) $(BENCH)

.PHONY: release
release: check-tags $(RELEASE_TOOLS) ## Push the image of the tag that is checked out, and draft its release
	$(goreleaser) release --clean

### While you change the code

# Unlike `make test`, this keeps the results of packages that have not changed.
.PHONY: unit
unit:
	$(TEST) -timeout 30m ./...
	cd test/integration && $(TEST) ./commands/sequences/model
	for module in $(filter-out examples% test/%,$(MODULES)); do (cd $$module && $(TEST) ./...) || exit 1; done

.PHONY: fmt
fmt: $(GOLANGCI_LINT)
	$(GOLANGCI_LINT) fmt ./...

.PHONY: cover
cover:
	$(GO) test -coverprofile=cover.out ./...
	$(GO) tool cover -func=cover.out | tail -n 1

.PHONY: clean
clean:
	rm -rf bin dist cover.out

### Tests with variables of their own

scenarios_with_rabbitmq = $(findstring rabbitmq,$(or $(CELLS),rabbitmq))

.PHONY: scenarios
scenarios: servers build $(if $(scenarios_with_rabbitmq),rabbitmq-server)
	$(in_memory); $(with_binary); cd test/integration/commands/scenarios && $(TEST) $(if $(scenarios_with_rabbitmq),-tags rabbitmq) -count=1 -timeout 60m -parallel 6 -run '$(RUN)' -cells '$(CELLS)'

# The seed of a panic is in its traceback, by a label of the goroutine.
.PHONY: sim
sim:
	cd test/sim && GODEBUG=tracebacklabels=1 $(GO) test -count 1 -timeout 60m -run TestSimulation -seeds $(SEEDS)
	cd consume && $(GO) test -count 1 -run TestModel -seeds $(SEEDS)

# The default of SEEDS is that of sim, and would take hours here.
.PHONY: sequences
sequences: servers build
	$(in_memory); $(with_binary); cd test/integration/commands/sequences && $(GO) test -timeout 0 -args -seeds $(if $(filter file,$(origin SEEDS)),30,$(SEEDS)) $(SEQUENCES)

.PHONY: dead-ends
dead-ends: servers build
	$(in_memory); $(with_binary); cd test/integration/commands/deadends && $(TEST) -count=1 -timeout 30m -parallel 6 -cells '$(CELLS)' -pairs $(or $(PAIRS),15) -seed $(or $(SEED),1)

.PHONY: compat
compat: servers rabbitmq-server
	$(in_memory); cd test/compat && $(GO) test -tags rabbitmq -count=1 -timeout 30m -parallel 6 -run '$(RUN)' . -releases $(or $(RELEASES),latest)

faults_chosen = $(GROUP)$(FAULT)$(ROW)
faults_with_neighbours = $(if $(faults_chosen),$(findstring neighbours,$(GROUP) $(FAULT)),all)

# The whole matrix begins with the tests of the code that starts and breaks the servers.
# Without -v, go test would print the reason why a row failed only after the last row.
.PHONY: faults
faults: servers build $(if $(faults_with_neighbours),neighbours)
	$(if $(faults_chosen),,cd test/integration/tools/servers && $(GO) test -count=1)
	$(with_binary); cd test/integration/failures/faults && \
		GROUP='$(GROUP)' FAULT='$(FAULT)' ROW='$(ROW)' DELIVERY='$(DELIVERY)' RELEASES='$(RELEASES)' \
		$(GO) test -tags faults -timeout 300m -v -run '^TestFaults$$'

.PHONY: soak
soak: servers build
	$(with_binary); cd test/integration/failures/faults && SEED='$(SEED)' MINUTES='$(MINUTES)' DELIVERY='$(DELIVERY)' FAULTS='$(FAULTS)' $(GO) test -tags faults -timeout 0 -run '^TestSoak$$'

.PHONY: mutants
mutants:
	$(GO) run ./test/mutants

.PHONY: fuzz
fuzz:
	@grep -rHo --include='*_test.go' --exclude-dir=.cache '^func Fuzz[A-Za-z0-9_]*' . | \
	while IFS=: read -r file func; do \
		name=$${func#func }; \
		echo "$(GO) test -fuzz $$name $$(dirname "$$file")"; \
		$(GO) test -C "$$(dirname "$$file")" -run '^$$' -vet=off -fuzz "^$$name\$$" -fuzztime $(TIME) -fuzzminimizetime 1s . </dev/null || exit 1; \
	done

# It checks the binary and the modules for services, and needs access to Go's database of vulnerabilities.
govulncheck = $(GO) run golang.org/x/vuln/cmd/govulncheck@$(GOVULNCHECK_VERSION)

.PHONY: govulncheck
govulncheck:
	status=0; $(govulncheck) ./cmd/walferry || status=1; \
	for module in $(PUBLIC_MODULES); do $(govulncheck) -C $$module ./... || status=1; done; exit $$status

.PHONY: compose
compose:
	cd test/integration/deploy/compose && $(GO) test -tags engine -count=1 -timeout 30m -v -run TestInAnEngine -profiles '$(PROFILES)'

.PHONY: screenshots
screenshots: servers build chromium
	$(with_installed); $(in_memory); $(with_binary); cd test/integration/commands/oncall && $(GO) test -count=1 -tags browser -run Browser -images '$(CURDIR)/docs/images'

.PHONY: release-check
release-check: check-version build
	@$(run_parts) archives

# A release without images, and the unpacked archive for this machine.
# By itself, GoReleaser would take its version from any tag, also from that of a module, such as saga/v0.6.0.
.PHONY: snapshot
snapshot: export GORELEASER_CURRENT_TAG ?= $(shell git describe --tags --match 'v*' --abbrev=0 2>/dev/null || echo v0.0.0)
snapshot: $(RELEASE_TOOLS)
	$(goreleaser) check
	$(goreleaser) release --snapshot --clean --skip=docker
	mkdir dist/unpacked && tar -xzf dist/walferry_*_$$($(GO) env GOOS)_$$($(GO) env GOARCH).tar.gz -C dist/unpacked

### The steps of a release

# The modules that services import have the version of the chart and the binary.
PUBLIC_MODULES := $(filter-out bench examples% test/%,$(MODULES))
CHART := deploy/helm/walferry/Chart.yaml
VERSION_FILE := cmd/walferry/version.go
release_tag = v$(shell sed -n 's/^version: //p' $(CHART))
release_tags = $(release_tag) $(addsuffix /$(release_tag),$(PUBLIC_MODULES))

# Examples and tests get the version too, because Go refuses a go.mod that requires less than its dependencies do.
.PHONY: set-version
set-version:
	@echo '$(TO)' | grep -Eqx '[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.]+)?' || { echo 'usage: make set-version TO=X.Y.Z' >&2; exit 1; }
	for file in $(CHART) $(VERSION_FILE) $$(git ls-files '*/go.mod'); do \
		sed -E -e 's|^version: .*|version: $(TO)|' -e 's|^(const sourceVersion =) .*|\1 "$(TO)"|' \
			-e 's|(github.com/walferry/walferry/[a-z/]+) v[^ ]+|\1 v$(TO)|' $$file >$$file.new && \
		mv $$file.new $$file || exit; \
	done

.PHONY: check-version
check-version:
	@grep -Fqx 'const sourceVersion = "$(release_tag:v%=%)"' $(VERSION_FILE) || \
		{ echo '$(VERSION_FILE) and $(CHART) have different versions: run make set-version TO=X.Y.Z' >&2; exit 1; }

# It creates all tags or none, and pushes nothing.
.PHONY: tags
tags:
	@git diff --quiet HEAD || { echo 'commit your changes first' >&2; exit 1; }
	printf 'create refs/tags/%s HEAD\n' $(release_tags) | git update-ref --stdin

.PHONY: check-tags
check-tags:
	@for tag in $(release_tags); do \
		git tag --points-at HEAD | grep -Fqx $$tag || { echo "this commit lacks the tag $$tag: see Releases in CONTRIBUTING.md" >&2; exit 1; }; \
	done

### Checks that parts call

PYTHON_FILES := examples/participant/participant.py test/services/testdata/protocol_steps.py $(SQS_CONSUMER) \
	test/integration/destinations/webhook/testdata/slow.py test/integration/destinations/formats/testdata/readers/reader.py

.PHONY: lint-python
lint-python: python-tools
	.cache/python/bin/ruff check --no-cache --config examples/participant/ruff.toml $(PYTHON_FILES)
	.cache/python/bin/ruff format --no-cache --config examples/participant/ruff.toml --diff $(PYTHON_FILES)
	.cache/python/bin/mypy --strict --cache-dir .cache/python/mypy $(PYTHON_FILES)

.PHONY: lint-temporal
lint-temporal: $(GOLANGCI_LINT)
	cd examples/shop/temporal && $(CURDIR)/$(GOLANGCI_LINT) run ./...
