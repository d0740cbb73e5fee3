# `make` alone lists the targets for every day. CONTRIBUTING.md describes the others, and test/parts/parts.yaml says which tests run when.

GO ?= go
VERSION ?= $(shell git describe --tags --match 'v*' --dirty 2>/dev/null || echo dev)
COMMIT ?= $(shell git rev-parse --verify --short HEAD 2>/dev/null || echo unknown)
TIME ?= 60s
SEEDS ?= 10000
GOLANGCI_LINT_VERSION := v2.15.0
GORELEASER_VERSION := v2.17.0
CYCLONEDX_VERSION := v1.10.0
GOVULNCHECK_VERSION := v1.11.0
ZENSICAL_VERSION := 0.1.6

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

GOLANGCI_LINT := .cache/bin/golangci-lint-$(GOLANGCI_LINT_VERSION)
ZENSICAL := .cache/zensical-$(ZENSICAL_VERSION)/bin/zensical
RELEASE_TOOLS := .cache/bin/goreleaser-$(GORELEASER_VERSION) .cache/bin/cyclonedx-gomod-$(CYCLONEDX_VERSION)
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
parts_flags = $(if $(RUN),-run '$(value RUN)') $(if $(FLAGS),-flags '$(FLAGS)') $(JOBS:%=-jobs %) $(if $(V),-v)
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
	@$(run_parts) test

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

# Folders under test whose tests need no server.
SERVERLESS := test/layout test/mutants test/parts test/sequences/model

# A recipe runs this as `$(unit_packages) && go test $$packages`, so that a
# package that does not load stops it.
unit_packages = all=$$($(GO) list ./...) && packages="$$(echo "$$all" | grep -vE '/test/|/internal/testkit/servers$$') $(SERVERLESS:%=./%)"

# Unlike `make test`, this keeps the results of packages that have not changed.
.PHONY: unit
unit:
	$(unit_packages) && $(TEST) -timeout 30m $$packages
	for module in $(filter-out examples% test/%,$(MODULES)); do (cd $$module && $(TEST) ./...) || exit 1; done

.PHONY: fmt
fmt: $(GOLANGCI_LINT)
	$(GOLANGCI_LINT) fmt ./...

.PHONY: cover
cover:
	$(unit_packages) && $(GO) test -coverprofile=cover.out $$packages
	$(GO) tool cover -func=cover.out | tail -n 1

.PHONY: clean
clean:
	rm -rf bin dist cover.out

### Tests with variables of their own

scenarios_with_rabbitmq = $(findstring rabbitmq,$(or $(CELLS),rabbitmq))

.PHONY: scenarios
scenarios: servers build $(if $(scenarios_with_rabbitmq),rabbitmq-server)
	$(in_memory); $(with_binary); $(TEST) $(if $(scenarios_with_rabbitmq),-tags rabbitmq) -count=1 -timeout 30m -parallel 6 -run '$(RUN)' ./test/scenarios -cells '$(CELLS)'

# The seed of a panic is in its traceback, by a label of the goroutine.
.PHONY: sim
sim:
	cd test/sim && GODEBUG=tracebacklabels=1 $(GO) test -count 1 -timeout 60m -run TestSimulation -seeds $(SEEDS)
	cd consume && $(GO) test -count 1 -run TestModel -seeds $(SEEDS)

# The default of SEEDS is that of sim, and would take hours here.
.PHONY: sequences
sequences: servers build
	$(in_memory); cd test/sequences && $(GO) test -timeout 0 -args -seeds $(if $(filter file,$(origin SEEDS)),30,$(SEEDS)) $(SEQUENCES)

.PHONY: dead-ends
dead-ends: servers build
	$(in_memory); $(with_binary); $(TEST) -count=1 -timeout 30m -parallel 6 ./test/deadends -cells '$(CELLS)' -pairs $(or $(PAIRS),15) -seed $(or $(SEED),1)

.PHONY: compat
compat: servers rabbitmq-server
	$(in_memory); cd test/compat && $(GO) test -tags rabbitmq -count=1 -timeout 30m -parallel 6 -run '$(RUN)' . -releases $(or $(RELEASES),latest)

faults_chosen = $(GROUP)$(FAULT)$(ROW)
faults_with_neighbours = $(if $(faults_chosen),$(findstring neighbours,$(GROUP) $(FAULT)),all)

# The whole matrix begins with the tests of internal/testkit/servers, which starts and breaks the servers.
# Without -v, go test would print the reason why a row failed only after the last row.
.PHONY: faults
faults: servers build $(if $(faults_with_neighbours),neighbours)
	$(if $(faults_chosen),,$(GO) test -count=1 ./internal/testkit/servers)
	$(with_binary); cd test/integration/faults && \
		GROUP='$(GROUP)' FAULT='$(FAULT)' ROW='$(ROW)' DELIVERY='$(DELIVERY)' RELEASES='$(RELEASES)' \
		$(GO) test -tags faults -timeout 300m -v -run '^TestFaults$$'

.PHONY: soak
soak: servers build
	$(with_binary); cd test/integration/faults && SEED='$(SEED)' MINUTES='$(MINUTES)' DELIVERY='$(DELIVERY)' FAULTS='$(FAULTS)' $(GO) test -tags faults -timeout 0 -run '^TestSoak$$'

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
	$(GO) test -tags engine -count=1 -timeout 30m -v -run TestInAnEngine ./test/compose -profiles '$(PROFILES)'

.PHONY: screenshots
screenshots: servers build chromium
	$(with_installed); $(in_memory); $(with_binary); $(GO) test -count=1 -tags browser -run Browser ./test/oncall -images '$(CURDIR)/docs/images'

.PHONY: release-check
release-check: check-version build
	@$(run_parts) archives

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

SQS_CONSUMER := .cache/sqs/consumer.py
PYTHON_FILES := examples/participant/participant.py test/services/testdata/protocol_steps.py $(SQS_CONSUMER) test/webhook/testdata/slow.py \
	test/integration/formats/testdata/readers/reader.py

.PHONY: lint-python
lint-python: python-tools
	.cache/python/bin/ruff check --no-cache --config examples/participant/ruff.toml $(PYTHON_FILES)
	.cache/python/bin/ruff format --no-cache --config examples/participant/ruff.toml --diff $(PYTHON_FILES)
	.cache/python/bin/mypy --strict --cache-dir .cache/python/mypy $(PYTHON_FILES)

.PHONY: lint-temporal
lint-temporal: $(GOLANGCI_LINT)
	cd examples/shop/temporal && $(CURDIR)/$(GOLANGCI_LINT) run ./...

### What parts need. Each target installs into .cache, once.

.PHONY: postgres-and-kafka
postgres-and-kafka:
	sh test/servers/fetch.sh
	$(GO) run ./test/servers/prepare kafka

# All servers that need only Go, Java and Maven.
.PHONY: servers
servers: postgres-and-kafka
	sh test/servers/elasticmq.sh
	$(GO) run ./test/servers/prepare nats

.PHONY: rabbitmq-server
rabbitmq-server:
	sh test/servers/rabbitmq.sh

.PHONY: redis-server
redis-server:
	sh test/servers/debian.sh redis-server usr/bin/redis-server redis-server redis-tools

# PgBouncer, Patroni and pg_upgrade.
.PHONY: neighbours
neighbours:
	sh test/servers/neighbours.sh

# MirrorMaker 2. Kafka's own jars have its dependencies.
kafka_version = $(shell sed -n 's|.*<kafka.version>\(.*\)<.*|\1|p' test/servers/pom.xml)
.PHONY: mirrormaker
mirrormaker: .cache/mirrormaker/installed

.cache/mirrormaker/installed: test/servers/pom.xml
	rm -rf $(@D)
	for name in connect-mirror connect-mirror-client; do \
		mvn -q -B '-Dmaven.repo.local=$(CURDIR)/.cache/m2' org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy \
			-Dartifact=org.apache.kafka:$$name:$(kafka_version) -DoutputDirectory='$(CURDIR)/$(@D)' || exit; \
	done
	touch $@

.PHONY: prometheus
prometheus:
	sh test/servers/prometheus.sh

.PHONY: chromium
chromium:
	$(if $(CHROMIUM),,sh test/servers/debian.sh chromium usr/lib/chromium/chromium chromium chromium-common fonts-inter)

.PHONY: haproxy
haproxy:
	sh test/servers/debian.sh haproxy usr/sbin/haproxy haproxy

.PHONY: jq
jq:
	sh test/servers/debian.sh jq usr/bin/jq jq

.PHONY: pgpool
pgpool:
	sh test/servers/debian.sh pgpool usr/sbin/pgpool pgpool2

.PHONY: webhook-receivers
webhook-receivers:
	sh test/servers/debian.sh nginx usr/sbin/nginx nginx
	sh test/servers/verifiers.sh

.PHONY: helm-tools
helm-tools:
	GO='$(GO)' sh test/servers/helm.sh

.PHONY: kubernetes-tools
kubernetes-tools:
	GO='$(GO)' sh test/servers/kubernetes.sh

.PHONY: moto-server
moto-server: .cache/moto/installed

.PHONY: python-tools
python-tools: .cache/python/installed $(SQS_CONSUMER)

$(SQS_CONSUMER): docs/guides/sqs.md
	mkdir -p $(@D)
	sed -n '/^```python$$/,/^```$$/p' $< | grep -v '^```' >$@

.cache/python/installed: examples/participant/requirements-test.txt
.cache/moto/installed: test/servers/moto/requirements.txt
.cache/python/installed .cache/moto/installed:
	rm -rf $(@D)
	python3 -m venv $(@D)
	$(@D)/bin/pip install -q -r $^
	touch $@

# Drivers for the programs in the docs.
DRIVERS := $(CURDIR)/.cache/drivers

.PHONY: interop-tools
interop-tools: .cache/interop/registry.jar .cache/frameworks/installed .cache/migration-tools/installed .cache/aws-cli/installed .cache/readers/installed
	[ -d $(DRIVERS)/python ] || python3 -m pip install --quiet --target $(DRIVERS)/python 'psycopg[binary]==3.3.10'
	[ -d $(DRIVERS)/node_modules ] || npm install --silent --no-save --prefix $(DRIVERS) pg@8.23.1
	[ -d $(DRIVERS)/java ] || mvn --quiet --batch-mode -Dmaven.repo.local=$(CURDIR)/.cache/m2 dependency:copy \
		-Dartifact=org.postgresql:postgresql:42.7.15 -DoutputDirectory=$(DRIVERS)/java

.cache/interop/registry.jar:
	python3 -m venv $(@D)/python
	$(@D)/python/bin/pip install -q 'confluent-kafka[avro,protobuf]==2.16.2' cloudevents==2.2.0 grpcio-tools==1.86.0
	mvn -q -B org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy -DoutputDirectory='$(CURDIR)/$(@D)' \
		-Dartifact=io.apicurio:apicurio-registry-app:2.3.1.Final:tar.gz:all
	cd $(@D) && tar xzf apicurio-*.tar.gz && mv apicurio-*-runner.jar registry.jar

.cache/frameworks/installed: test/rabbitmq/testdata/pom.xml
	rm -rf $(@D)
	python3 -m venv $(@D)/python
	$(@D)/python/bin/pip install -q celery==5.7.0
	mvn -q -B -f $< org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies -DoutputDirectory='$(CURDIR)/$(@D)/java'
	touch $@

.cache/migration-tools/installed: test/integration/setup/testdata/flyway/pom.xml
	rm -rf $(@D)
	python3 -m venv $(@D)/python
	$(@D)/python/bin/pip install -q Django==5.2.20 alembic==1.20.1 SQLAlchemy==2.1.10 'psycopg[binary]==3.3.11'
	mvn -q -B -f $< org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies -DoutputDirectory='$(CURDIR)/$(@D)/java'
	touch $@

# The clients for Python and Node are installed twice: without extras, and with the codecs of docs/reference/readers.md.
AIOKAFKA_VERSION := 0.14.0
KAFKA_PYTHON_VERSION := 3.0.12
KAFKAJS_VERSION := 2.2.4

.cache/readers/installed: test/integration/formats/testdata/readers/pom.xml
	rm -rf $(@D)
	python3 -m venv $(@D)/plain $(@D)/lz4
	$(@D)/plain/bin/pip install -q aiokafka==$(AIOKAFKA_VERSION) kafka-python==$(KAFKA_PYTHON_VERSION)
	$(@D)/lz4/bin/pip install -q 'aiokafka[lz4]==$(AIOKAFKA_VERSION)' 'kafka-python[lz4]==$(KAFKA_PYTHON_VERSION)'
	npm install --silent --no-save --prefix $(@D)/plain kafkajs@$(KAFKAJS_VERSION)
	npm install --silent --no-save --prefix $(@D)/lz4 kafkajs@$(KAFKAJS_VERSION) lz4-napi@2.10.0
	mvn -q -B -f $< org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies -DoutputDirectory='$(CURDIR)/$(@D)/java'
	touch $@

.cache/aws-cli/installed:
	python3 -m venv $(@D)
	$(@D)/bin/pip install -q awscli==1.46.3
	touch $@

$(ZENSICAL):
	python3 -m venv $(dir $(@D))
	$(@D)/pip install --quiet zensical==$(ZENSICAL_VERSION)

# A release without images, and the unpacked archive for this machine.
# By itself, GoReleaser would take its version from any tag, also from that of a module, such as saga/v0.6.0.
.PHONY: snapshot
snapshot: export GORELEASER_CURRENT_TAG ?= $(shell git describe --tags --match 'v*' --abbrev=0 2>/dev/null || echo v0.0.0)
snapshot: $(RELEASE_TOOLS)
	$(goreleaser) check
	$(goreleaser) release --snapshot --clean --skip=docker
	mkdir dist/unpacked && tar -xzf dist/walferry_*_$$($(GO) env GOOS)_$$($(GO) env GOARCH).tar.gz -C dist/unpacked

# Built from source, so that the linter runs with the Go that builds the code.
# GOFLAGS is cleared: flags meant for this module would break another's build.
$(GOLANGCI_LINT):
	GOFLAGS= CGO_ENABLED=0 GOBIN='$(CURDIR)/.cache/bin' $(GO) install -trimpath -ldflags '-s -w' \
		github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_LINT_VERSION)
	mv .cache/bin/golangci-lint $@

.cache/bin/goreleaser-$(GORELEASER_VERSION):
	GOFLAGS= CGO_ENABLED=0 GOBIN='$(CURDIR)/.cache/bin' $(GO) install -trimpath github.com/goreleaser/goreleaser/v2@$(GORELEASER_VERSION)
	mv .cache/bin/goreleaser $@

# GoReleaser looks for it by its name on PATH.
.cache/bin/cyclonedx-gomod-$(CYCLONEDX_VERSION):
	GOFLAGS= CGO_ENABLED=0 GOBIN='$(CURDIR)/.cache/bin' $(GO) install -trimpath \
		github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@$(CYCLONEDX_VERSION)
	cp .cache/bin/cyclonedx-gomod $@
