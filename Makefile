# `make` alone lists the targets, under the headings that begin with ##@.
# Only `make kubernetes` needs root, and only `make compose` needs Docker. The
# integration tests run real servers, which need Java 17+ and Maven once.
# test/targets checks that CI reaches every test. It runs the lines with `$(GO) test`, so these do nothing else.

GO ?= go
VERSION ?= $(shell git describe --tags --match 'v*' --always --dirty 2>/dev/null || echo dev)
COMMIT ?= $(shell git rev-parse --verify --short HEAD 2>/dev/null || echo unknown)
TIME ?= 60s
SEEDS ?= 10000
GOLANGCI_LINT_VERSION := v2.15.0
GORELEASER_VERSION := v2.17.0
CYCLONEDX_VERSION := v1.10.0
ZENSICAL_VERSION := 0.1.6

# Without a usable home directory every cache moves under .cache: Go's, the
# linter's, and those of the servers.
ifneq ($(shell test -n "$$HOME" && test -w "$$HOME" && echo usable),usable)
export HOME := $(CURDIR)/.cache/home
endif

# Everything is compiled with the flags of the binary, because each other set of flags compiles all dependencies again.
# Go's own stamping runs git, also for tests, and fails where git distrusts the
# directory's owner. The version comes from VERSION and COMMIT alone. vet is a part of lint.
export GOFLAGS := $(shell $(GO) env GOFLAGS) -buildvcs=false -trimpath -vet=off
export CGO_ENABLED := 0
LDFLAGS = -s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT)

# RACE=1 adds the race detector, which needs a C compiler. With it in xz, unpacking each Postgres would take half a minute.
TEST = $(if $(RACE),env CGO_ENABLED=1 )$(GO) test$(if $(RACE), -race -gcflags=github.com/xi2/xz=-race=false)

GOLANGCI_LINT := .cache/bin/golangci-lint-$(GOLANGCI_LINT_VERSION)
ZENSICAL := .cache/zensical-$(ZENSICAL_VERSION)/bin/zensical

# Without it, each package of tests builds the binary for itself.
with_binary = export WALFERRY_TEST_BINARY='$(CURDIR)/bin/walferry'

# The other modules of this repository. Each recipe that visits them has a shell loop that stops at the first failure.
# examples/shop/temporal is left to `make temporal`, because its SDK takes minutes to compile.
MODULES := $(patsubst %/go.mod,%,$(wildcard */go.mod */*/go.mod))

# Folders under test whose tests need no server.
SERVERLESS := test/layout test/mutants test/sequences/model test/targets

# A recipe runs this as `$(unit_packages) && go test $$packages`, so that a
# package that does not load stops it.
unit_packages = all=$$($(GO) list ./...) && packages="$$(echo "$$all" | grep -vE '/test/|/internal/testkit/servers$$') $(SERVERLESS:%=./%)"

# The folders of `make integration`: each one in test and test/integration that has no other target, and the examples.
OTHER_TARGETS := $(addprefix test/,compat deadends helm integration/faults kubernetes rabbitmq scenarios sequences sim traces)
folders_in = $(patsubst %/,%,$(sort $(dir $(wildcard $(1)/*/*_test.go))))
other_folders = $(filter-out $(LONGEST) $(SERVERLESS) $(OTHER_TARGETS),$(call folders_in,test/integration) $(call folders_in,test))
FOLDERS = $(LONGEST) $(other_folders) $(addprefix examples/,shop/test nats orm service)

# These start first, so that none of them runs alone at the end.
LONGEST := $(addprefix test/,integration/outage integration/setup integration/poison polling integration/connection services catchup)

# So many folders run side by side, each with servers of its own: their tests wait for much of their time.
JOBS ?= 3

# What test/servers/debian.sh has installed comes after the machine's own programs.
with_installed = export PATH="$$PATH:$(CURDIR)/.cache/neighbours/$(1)/start"

# The servers of a run write 6 GB, most of it databases of a few rows: it goes to memory if there is room for twice as much.
in_memory = room=$$(df -Pk /dev/shm 2>/dev/null | awk 'NR == 2 {print $$4}'); \
	if [ "$${room:-0}" -gt 12582912 ]; then export WALFERRY_TEST_DATA="$${WALFERRY_TEST_DATA-/dev/shm}"; fi

.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.NOTPARALLEL:

##@ Every day

.PHONY: build
build: ## Build the static binaries bin/walferry and bin/walferry-demo
	$(GO) build -ldflags '$(LDFLAGS)' -o bin/ ./cmd/walferry ./cmd/walferry-demo

.PHONY: unit
unit: ## Run the tests that need no server; about a minute once compiled (RACE=1: under the race detector)
	$(unit_packages) && $(TEST) -timeout 30m $$packages
	for module in $(filter-out examples% test/%,$(MODULES)); do (cd $$module && $(TEST) ./...) || exit 1; done

# The fuzz targets' seeds are ordinary tests to `go test`: unit runs them all.
.PHONY: test
test: ## Run the unit tests, and the quick parts of sim, sequences, scenarios and integration (needs only Go, Java and Maven; UNIT_RACE=1: the unit tests under the race detector)
	@$(MAKE) unit $(if $(UNIT_RACE),RACE=1)
	@$(MAKE) sim SEEDS=2000
	@$(MAKE) sequences SEEDS=4
	@$(MAKE) scenarios CELLS='wal-kafka|poll-nats' RUN='Scenario|UnderLoad'
	@$(MAKE) integration PART=quick

# The linter's cache is keyed by the module, so one run for each module would analyse the same dependencies again and again.
# Only lint uses this workspace: everything else builds with the versions in each module's own go.mod.
LINT_WORKSPACE := $(CURDIR)/.cache/lint/go.work

.PHONY: lint
lint: $(GOLANGCI_LINT) ## Run golangci-lint with all build tags, vet and formatting included
	mkdir -p '$(dir $(LINT_WORKSPACE))' && rm -f '$(LINT_WORKSPACE)'
	GOWORK='$(LINT_WORKSPACE)' $(GO) work init $(addprefix '$(CURDIR)'/,. $(MODULES))
	GOWORK='$(LINT_WORKSPACE)' $(GOLANGCI_LINT) run ./... $(MODULES:%=./%/...)

.PHONY: demo
demo: build ## Run the demo on this machine (SINK=nats|rabbitmq|webhook|sqs: not to Kafka; SOURCE=poll: without the WAL; EVENTS=n)
	$(if $(filter rabbitmq,$(SINK)),sh test/servers/rabbitmq.sh)
	$(if $(filter sqs,$(SINK)),sh test/servers/elasticmq.sh)
	bin/walferry-demo $(EVENTS:%=--events %) $(SINK:%=--sink %) $(SOURCE:%=--source %)

.PHONY: reference
reference: ## Generate the pages in docs/reference: commands, JSON, configuration keys, metrics and permissions
	$(GO) generate ./internal/testkit/reference

.PHONY: docs
docs: $(ZENSICAL) ## Build the manual as a site in dist/docs/site; a broken link is an error (needs Python 3.10+)
	rm -rf dist/docs
	$(GO) run ./docs/site dist/docs
	$(ZENSICAL) build --strict --config-file dist/docs/mkdocs.yml
	@echo 'To read it: python3 -m http.server --bind 127.0.0.1 --directory dist/docs/site'

$(ZENSICAL):
	python3 -m venv $(dir $(@D))
	$(@D)/pip install --quiet zensical==$(ZENSICAL_VERSION)

.PHONY: fmt
fmt: $(GOLANGCI_LINT) ## Format the code the way lint wants it
	$(GOLANGCI_LINT) fmt ./...

# Without STYLE, the Temporal style runs if its server is installed.
shop_temporal = $(if $(STYLE),$(filter temporal,$(STYLE)),$(shell command -v temporal))
shop_flags = $(STYLE:%=--style %) $(SINK:%=--sink %) $(ORDERS:%=--orders %) $(if $(filter-out 0,$(FAULTS)),--faults) $(if $(REAL_KAFKA),--real-kafka) $(SHOP)

.PHONY: shop
shop: build $(if $(REAL_KAFKA),servers) ## Run the example shop (STYLE=choreography|orchestration|tcc|temporal; SINK=nats|rabbitmq; ORDERS=n; FAULTS=1; REAL_KAFKA=1; SHOP: more flags)
	@$(if $(STYLE)$(shop_temporal),,echo 'shop: the style temporal is left out, because it needs the Temporal CLI: https://docs.temporal.io/cli')
	$(if $(filter rabbitmq,$(SINK)),sh test/servers/rabbitmq.sh)
	cd examples/shop/$(if $(shop_temporal),temporal,cmd/shop) && $(GO) build -o '$(CURDIR)/bin/shop' .
	@bin/shop $(shop_flags)

.PHONY: help
help: ## List the targets
	@awk -F ':.*## ' '/^##@ / {printf "%s%s\n", groups++ ? "\n" : "", substr($$0, 5)} /^[a-z-]+:.*## / {printf "  %-15s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: clean
clean: ## Remove what build and cover made (.cache keeps the linter and the servers)
	rm -rf bin dist cover.out

##@ Parts of test and .ci/run

scenarios_with_rabbitmq = $(findstring rabbitmq,$(or $(CELLS),rabbitmq))

.PHONY: scenarios
scenarios: servers build ## Run each command with each source and broker (CELLS='wal-kafka|poll-rabbitmq': only these; RUN=Scenarios/halt: only this)
	$(if $(scenarios_with_rabbitmq),sh test/servers/rabbitmq.sh)
	$(in_memory); $(with_binary); $(TEST) $(if $(scenarios_with_rabbitmq),-tags rabbitmq) -count=1 -timeout 30m -parallel 6 -run '$(RUN)' ./test/scenarios -cells '$(CELLS)'

.PHONY: huge-rows
huge-rows: servers build ## Give up rows of 500 MB within the memory of the Helm chart, with each source
	$(with_binary); $(TEST) -count=1 -timeout 30m -parallel 1 -v -run 'Scenarios/oversized_rows' ./test/scenarios -cells 'wal-nats|poll-nats' -row-bytes 500000000

# Tests change roles and settings of their servers, so folders take turns on servers that exist.
.PHONY: integration
integration: servers build ## Run the tests against real servers (PART=quick|slow, see test/slow.txt; FOLDERS=test/integration/replay; RACE=1; WALFERRY_TEST_DATA=dir: keep their data there)
	$(in_memory); $(with_binary); printf '%s\n' $(FOLDERS) | \
		xargs -P $(if $(WALFERRY_TEST_POSTGRES)$(WALFERRY_TEST_KAFKA),1,$(JOBS)) -I {} sh test/folder.sh '$(PART)' {} $(TEST) -count=1 -timeout 30m -parallel 4

# The seed of a panic is in its traceback, by a label of the goroutine.
simulate = cd test/sim && GODEBUG=tracebacklabels=1 $(GO) test -count 1 -timeout 60m

.PHONY: sim
sim: ## Simulate SEEDS (10000) runs of everything with faults, in fake time
	$(simulate) -run TestSimulation -seeds $(SEEDS)
	cd consume && $(GO) test -count 1 -run TestModel -seeds $(SEEDS)

# The default of SEEDS is that of sim, and would take hours here.
.PHONY: sequences
sequences: servers build ## Judge SEEDS (30) random sequences of commands and options on real servers (SEQUENCES: more flags)
	$(in_memory); cd test/sequences && $(GO) test -timeout 0 -args -seeds $(if $(filter file,$(origin SEEDS)),30,$(SEEDS)) $(SEQUENCES)

.PHONY: dead-ends
dead-ends: servers build ## Break deployments, and follow only the printed advice (CELLS='wal-kafka|poll-nats': only these; PAIRS=15 pairs of faults in each; SEED=n chooses them)
	$(in_memory); $(with_binary); $(TEST) -count=1 -timeout 30m -parallel 6 ./test/deadends -cells '$(CELLS)' -pairs $(or $(PAIRS),15) -seed $(or $(SEED),1)

.PHONY: compat
compat: servers ## Compare API, commands and stored data with the releases, and run the latest one from Git's history (RELEASES=all: run each; RUN=regexp: only these tests)
	sh test/servers/rabbitmq.sh
	$(in_memory); cd test/compat && $(GO) test -tags rabbitmq -count=1 -timeout 30m -parallel 6 -run '$(RUN)' . -releases $(or $(RELEASES),latest)

.PHONY: rabbitmq
rabbitmq: servers build ## Test the sink, consume/rabbitmq and examples/rabbitmq on a real RabbitMQ, which it installs unless rabbitmq-server is on PATH
	sh test/servers/rabbitmq.sh
	$(in_memory); $(TEST) -tags rabbitmq -count=1 -run RabbitMQ ./internal/testkit/servers
	$(in_memory); $(with_binary); $(TEST) -tags rabbitmq -count=1 -timeout 20m -parallel 4 ./internal/impl/broker/rabbitmq ./test/rabbitmq
	$(in_memory); $(with_binary); $(TEST) -tags rabbitmq -count=1 -run RabbitMQ ./test/compose
	$(in_memory); cd examples/rabbitmq && $(TEST) -tags rabbitmq -count=1 .
	$(in_memory); cd examples/shop && $(TEST) -tags rabbitmq -count=1 -run RabbitMQ ./test
	$(in_memory); $(with_binary); cd test/services && $(TEST) -tags rabbitmq -count=1 -run 'RabbitMQ|TestSubscribe/rabbitmq' .

.PHONY: webhook
webhook: servers build ## Test webhooks with nginx, gunicorn and the reference verifiers, which it installs (needs pip and npm; KILLS=30)
	sh test/servers/debian.sh nginx usr/sbin/nginx nginx
	sh test/servers/verifiers.sh
	$(call with_installed,nginx); $(in_memory); $(with_binary); $(TEST) -tags webhook -count=1 -timeout 30m -parallel 4 -v -run 'Nginx|Gunicorn|Verifiers|Kills|SlowTransaction' ./test/webhook -kills $(or $(KILLS),30)

.PHONY: sqs
sqs: servers build .cache/aws-cli/installed ## Kill walferry 30 times before a faulty SQS, and run doctor's advice with AWS's CLI, which it installs (needs Python 3.10+; KILLS=30)
	$(in_memory); $(with_binary); $(GO) test -tags interop -count=1 -timeout 30m -v -run 'Kills|CLI' ./test/sqs -kills $(or $(KILLS),30)

.cache/aws-cli/installed:
	python3 -m venv $(@D)
	$(@D)/bin/pip install -q awscli==1.46.3
	touch $@

.PHONY: redis
redis: ## Test inbox/redisinbox and examples/lock on a real Redis, which it installs unless redis-server is on PATH
	sh test/servers/debian.sh redis-server usr/bin/redis-server redis-server redis-tools
	$(call with_installed,redis-server); for module in inbox/redisinbox examples/lock; do (cd $$module && $(TEST) -count=1 -tags redis .) || exit 1; done

SQS_CONSUMER := .cache/sqs/consumer.py
PYTHON_FILES := examples/participant/participant.py test/services/testdata/protocol_steps.py $(SQS_CONSUMER) test/webhook/testdata/slow.py

.PHONY: python
python: servers build .cache/python/installed $(SQS_CONSUMER) ## Lint and test the programs in Python: the saga participant, and the consumer of SQS (needs Python 3.11+)
	.cache/python/bin/ruff check --no-cache --config examples/participant/ruff.toml $(PYTHON_FILES)
	.cache/python/bin/ruff format --no-cache --config examples/participant/ruff.toml --diff $(PYTHON_FILES)
	.cache/python/bin/mypy --strict --cache-dir .cache/python/mypy $(PYTHON_FILES)
	$(in_memory); cd test/services && $(GO) test -tags python -count=1 -run InPython .
	$(in_memory); $(with_binary); $(GO) test -tags python -count=1 -run InPython ./test/sqs

$(SQS_CONSUMER): docs/guides/sqs.md
	mkdir -p $(@D)
	sed -n '/^```python$$/,/^```$$/p' $< | grep -v '^```' >$@

.cache/python/installed: examples/participant/requirements-test.txt
	rm -rf $(@D)
	python3 -m venv $(@D)
	$(@D)/bin/pip install -q -r $<
	touch $@

.PHONY: page
page: servers build chromium ## Test the status page in Chromium, which it installs unless it is on PATH (CHROMIUM=path; IMAGES=1: write docs/images)
	$(call with_installed,chromium); $(GO) test -count=1 -tags browser -run Browser ./internal/ops/admin $(if $(CHROMIUM),-chromium '$(CHROMIUM)')
	$(call with_installed,chromium); $(in_memory); $(with_binary); $(GO) test -count=1 -tags browser -run Browser ./test/oncall $(if $(CHROMIUM),-chromium '$(CHROMIUM)') $(if $(IMAGES),-images '$(CURDIR)/docs/images')

.PHONY: docs-test
docs-test: docs chromium ## Test the navigation, the pictures and the search of the manual's site in Chromium (CHROMIUM=path)
	$(call with_installed,chromium); $(GO) test -count=1 -tags browser ./docs/site $(if $(CHROMIUM),-chromium '$(CHROMIUM)')

.PHONY: alerts
alerts: servers prometheus ## Test the alert rules, their runbooks and the dashboard's queries, with a real Prometheus
	$(in_memory); $(GO) test -count=1 -tags prometheus -parallel 4 -run 'AlertRules|Runbooks|Dashboard' ./test/oncall

.PHONY: traces
traces: servers build ## Test the traces with the OpenTelemetry Collector's receiver (COST=1: measure their CPU time instead)
	$(in_memory); $(with_binary); cd test/traces && $(GO) test -count=1 $(if $(COST),-tags speed -v -run TestCost) .

.PHONY: vet
vet: ## Run go vet with all build tags (lint does that too)
	tags=$$(sed -n 's/^  build-tags: \[\(.*\)\]/\1/p' .golangci.yml | tr -d ' '); \
	for module in . $(MODULES); do (cd $$module && $(GO) vet -tags $$tags ./...) || exit 1; done

.PHONY: cover
cover: ## Measure the unit tests' coverage into cover.out
	$(unit_packages) && $(GO) test -coverprofile=cover.out $$packages
	$(GO) tool cover -func=cover.out | tail -n 1

##@ Long runs

faults_chosen = $(GROUP)$(FAULT)$(ROW)
faults_with_neighbours = $(if $(faults_chosen),$(findstring neighbours,$(GROUP) $(FAULT)),all)

# The whole matrix begins with the tests of internal/testkit/servers, which starts and breaks the servers.
# Without -v, go test would print the reason why a row failed only after the last row.
.PHONY: faults
faults: servers build $(if $(faults_with_neighbours),neighbours) ## Break real servers (GROUP=failover: one group; FAULT=postgres/failover,kafka: only these; FAULT=list; ROW=1,20: by number; DELIVERY=exactly_once; RELEASES=latest: upgrade only from that one)
	$(if $(faults_chosen),,$(GO) test -count=1 ./internal/testkit/servers)
	$(with_binary); cd test/integration/faults && \
		GROUP='$(GROUP)' FAULT='$(FAULT)' ROW='$(ROW)' DELIVERY='$(DELIVERY)' RELEASES='$(RELEASES)' \
		$(GO) test -tags faults -timeout 300m -v -run '^TestFaults$$'

.PHONY: soak
soak: servers build ## Break real servers at random (MINUTES=2; SEED=n repeats the choices; DELIVERY; FAULTS=kill: only these)
	$(with_binary); cd test/integration/faults && SEED='$(SEED)' MINUTES='$(MINUTES)' DELIVERY='$(DELIVERY)' FAULTS='$(FAULTS)' $(GO) test -tags faults -timeout 0 -run '^TestSoak$$'

.PHONY: nightly
nightly: ## Simulate 50000 runs with seeds from the clock, and 25000 with frozen processes
	$(simulate) -first 0 -seeds 50000
	cd consume && $(GO) test -count 1 -run TestModel -first $$(date +%s) -seeds 50000

.PHONY: mutants
mutants: ## Plant known bugs one at a time; the tests must turn red for each
	$(GO) run ./test/mutants

.PHONY: audit-mutants
audit-mutants: servers ## Take out the other checks, and drop one event in a million; the audit must report each unsent row
	$(in_memory); $(GO) test -tags faults -count=1 -v -timeout 30m -parallel 4 -run Mutant ./test/audit

.PHONY: fuzz
fuzz: ## Fuzz each target for TIME (60s)
	@grep -rHo --include='*_test.go' --exclude-dir=.cache '^func Fuzz[A-Za-z0-9_]*' . | \
	while IFS=: read -r file func; do \
		name=$${func#func }; \
		echo "$(GO) test -fuzz $$name $$(dirname "$$file")"; \
		$(GO) test -C "$$(dirname "$$file")" -run '^$$' -vet=off -fuzz "^$$name\$$" -fuzztime $(TIME) -fuzzminimizetime 1s . </dev/null || exit 1; \
	done

.PHONY: consumer-kills
consumer-kills: servers ## Kill one of two consumers 30 times and the broker 5 times, with each broker
	sh test/servers/rabbitmq.sh
	$(in_memory); cd test/services && $(GO) test -tags faults,rabbitmq -count=1 -timeout 0 -v -run TestConsumerKills . -consumer-kills 30 -broker-kills 5

.PHONY: broker-kills
broker-kills: servers ## Kill walferry 30 times and the broker 10 times, with each source and broker
	sh test/servers/rabbitmq.sh
	$(in_memory); $(GO) test -tags rabbitmq -count=1 -timeout 0 -v -run TestKills ./test/scenarios -bridge-kills 30 -broker-kills 10

.PHONY: batch-kills
batch-kills: servers ## Kill walferry 30 times and the leader of three NATS servers 10 times, while busy keys go in atomic batches
	$(in_memory); $(GO) test -count=1 -timeout 30m -v -run TestKillsWithBusyKeys ./test/nats -bridge-kills 30 -server-kills 10

.PHONY: rabbitmq-cluster
rabbitmq-cluster: servers build ## Kill the leader of a quorum queue on three RabbitMQ nodes under load (KILLS=5)
	sh test/servers/rabbitmq.sh
	$(in_memory); $(with_binary); $(GO) test -tags faults,rabbitmq -count=1 -timeout 0 -v -run TestAClusterLosesItsLeader ./test/rabbitmq $(KILLS:%=-leader-kills %)

.PHONY: catch-up-kills
catch-up-kills: servers ## Kill walferry 50 times while it catches up, with each delivery
	$(in_memory); $(GO) test -count=1 -v -timeout 30m -run TestKills ./test/catchup -kills 50

.PHONY: poll-kills
poll-kills: servers ## Kill walferry 30 times and Postgres 5 times, for each way to keep the progress of polling
	$(in_memory); $(TEST) -count=1 -timeout 30m -v ./test/polling -run TestKillsLoseNothing -every-way -kills 30 -postgres-kills 5

.PHONY: poll-switches
poll-switches: servers ## Switch from polling to the WAL 20 times under load, and 20 times with kills
	$(GO) test -count=1 -v -timeout 30m -run 'TestSwitchUnderLoad|TestSwitchWithKills' ./test/polling -switches 20

.PHONY: poll-rewrites
poll-rewrites: servers ## Poll a backlog of 60,000 rows while the table is rewritten every two seconds
	$(in_memory); $(TEST) -count=1 -timeout 30m -v ./test/polling -run TestRewritesDuringABacklog -rewrite-rows 60000

.PHONY: poison
poison: servers build ## Publish 200,000 events with 1 % poison under crashes, and retry the dead letters; with each delivery
	POISON_EVENTS=200000 $(GO) test -count=1 -v -run TestPoisonUnderCrashes ./test/integration/poison

.PHONY: control
control: servers ## Reload 50 times and pause 20 times under load, with each broker and source, and find events among 1,000,000
	sh test/servers/rabbitmq.sh
	$(in_memory); $(GO) test -count=1 -v -timeout 0 -tags rabbitmq -parallel 4 -run UnderLoad ./test/scenarios -reloads 50 -pauses 20
	$(in_memory); $(GO) test -count=1 -v -timeout 0 -run TestFindReadsLittle ./test/oncall -events 1000000

.PHONY: destinations
destinations: servers build ## Publish to Kafka and two endpoints while one is down, with kills, and compare the others' latency (OUTAGE=5m KILLS=10 BASELINE=1m)
	$(in_memory); $(with_binary); $(GO) test -count=1 -v -timeout 30m -run TestOutageAndKills ./test/destinations \
		-rate 500 -outage $(or $(OUTAGE),5m) -kills $(or $(KILLS),10) -baseline $(or $(BASELINE),1m)

.PHONY: outage
outage: servers ## Take Postgres away from three consumers under load, for TIME (60s)
	cd test/services && $(GO) test -count=1 -v -timeout 0 -run TestPostgresAway . -outage $(TIME)

.PHONY: million
million: servers build ## Reconcile 1,000,000 rows, with and without defects, and a topic whose records expire meanwhile; audit 5,000 tables
	$(in_memory); $(with_binary); $(GO) test -tags faults -count=1 -v -timeout 60m -run 'Million|WhileRecordsExpire' ./test/integration/reconcile
	$(in_memory); $(with_binary); $(GO) test -tags faults -count=1 -v -timeout 60m -run ThousandsOfTables ./test/audit

.PHONY: topics
topics: servers build ## Run the bridge and the commands with 1,000,000 topics, and check their memory (CELLS='wal-nats': only these)
	sh test/servers/rabbitmq.sh
	$(in_memory); $(with_binary); $(GO) test -tags rabbitmq -count=1 -v -timeout 0 -parallel 1 -run ATopicForEachKey ./test/scenarios -topics 1000000 -cells '$(or $(CELLS),wal-nats|wal-rabbitmq|poll-file)'

.PHONY: memory
memory: servers ## Compare the peak memory of commands at 20,000 and 200,000 dead letters (LETTERS=n: the smaller number; ROUNDS=n)
	cd test/integration/poison && $(GO) test -tags memory -count=1 -timeout 0 -run '^TestMemoryWithDeadLetters$$' $(LETTERS:%=-letters %) $(ROUNDS:%=-rounds %)

.PHONY: drills
drills: servers prometheus ## Cause stalls and losses on real servers, and measure when alerts fire; about 12 minutes (HEALTHY=2m: shorter; DRILL='killed|broker-nats': only these)
	sh test/servers/rabbitmq.sh
	$(in_memory); $(GO) test -count=1 -tags prometheus,rabbitmq -timeout 0 -v -run Drills ./test/oncall -drills '$(DRILL)' $(HEALTHY:%=-healthy %)
	$(if $(DRILL),,$(in_memory); $(GO) test -count=1 -tags rabbitmq -timeout 30m -run Outage ./test/scenarios -outages 'kafka|nats|rabbitmq')

##@ With other software

.PHONY: compose
compose: ## Run docker-compose.yml in Docker: compare commits with deliveries, restart, replay, and clean up (PROFILES=nats,rabbitmq,observe)
	$(GO) test -tags engine -count=1 -timeout 30m -v -run TestInAnEngine ./test/compose -profiles '$(PROFILES)'

.PHONY: helm
helm: servers build ## Install the Helm chart into a real API server; check the Compose file and the systemd unit (needs micromamba and systemd-analyze)
	GO='$(GO)' sh test/servers/helm.sh
	$(in_memory); $(with_binary); $(GO) test -tags helm -count=1 ./test/helm

.PHONY: kubernetes
kubernetes: servers build ## Run the Helm chart with real pods, in a cluster that it creates and removes (needs Linux, micromamba, apt-get, and root or SUDO=sudo; RUN=Life: only this)
	GO='$(GO)' sh test/servers/kubernetes.sh
	$(in_memory); $(GO) test -tags kubernetes -count=1 -v -timeout 60m -exec '$(SUDO) env WALFERRY_TEST_BINARY=$(CURDIR)/bin/walferry' -run '$(or $(RUN),.)' ./test/kubernetes

.PHONY: temporal
temporal: servers $(GOLANGCI_LINT) ## Test and lint the shop's Temporal style, on a real server (needs the Temporal CLI)
	cd examples/shop/temporal && $(GO) test -count=1 .
	cd examples/shop/temporal && $(CURDIR)/$(GOLANGCI_LINT) run ./...

.PHONY: poll-pooler
poll-pooler: servers ## Test polling through PgBouncer, Pgpool-II and a proxy that hangs (needs make neighbours and apt-get)
	sh test/servers/debian.sh pgpool usr/sbin/pgpool pgpool2
	$(call with_installed,pgpool); $(TEST) -count=1 -tags pooler ./test/polling -run 'ThroughPgBouncer|ThroughPgpool|HangsWhileItOpens'

.PHONY: interop
interop: servers .cache/interop/registry.jar ## Read the formats with a real schema registry and real deserializers (needs Python 3.10+)
	$(GO) test -tags interop -count=1 -v -run '^TestInterop$$' ./test/integration/formats

.cache/interop/registry.jar:
	python3 -m venv $(@D)/python
	$(@D)/python/bin/pip install -q 'confluent-kafka[avro,protobuf]==2.16.2' cloudevents==2.2.0 grpcio-tools==1.86.0
	mvn -q -B org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy -DoutputDirectory='$(CURDIR)/$(@D)' \
		-Dartifact=io.apicurio:apicurio-registry-app:2.3.1.Final:tar.gz:all
	cd $(@D) && tar xzf apicurio-*.tar.gz && mv apicurio-*-runner.jar registry.jar

.PHONY: rabbitmq-frameworks
rabbitmq-frameworks: servers build .cache/frameworks/installed ## Read messages with a real Celery worker and Spring AMQP (needs Python 3.10+ and a JDK)
	sh test/servers/rabbitmq.sh
	$(in_memory); $(with_binary); $(GO) test -tags interop,rabbitmq -count=1 -v -run TestFramework ./test/rabbitmq

.cache/frameworks/installed: test/rabbitmq/testdata/pom.xml
	rm -rf $(@D)
	python3 -m venv $(@D)/python
	$(@D)/python/bin/pip install -q celery==5.7.0
	mvn -q -B -f $< org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies -DoutputDirectory='$(CURDIR)/$(@D)/java'
	touch $@

.PHONY: migration-tools
migration-tools: servers build .cache/migration-tools/installed ## Run the SQL of init --print with real Django and Flyway, and check Alembic's autogenerate (needs Python 3.10+ and a JDK)
	$(in_memory); $(with_binary); $(GO) test -tags interop -count=1 -v -run '^TestTool' ./test/integration/setup

.cache/migration-tools/installed: test/integration/setup/testdata/flyway/pom.xml
	rm -rf $(@D)
	python3 -m venv $(@D)/python
	$(@D)/python/bin/pip install -q Django==5.2.20 alembic==1.20.1 SQLAlchemy==2.1.10 'psycopg[binary]==3.3.11'
	mvn -q -B -f $< org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies -DoutputDirectory='$(CURDIR)/$(@D)/java'
	touch $@

.PHONY: debezium
debezium: servers build ## Compare records with a real Debezium, in Kafka Connect and as Server, on generated rows (needs what switch needs)
	cd bench && $(GO) test -tags debezium -count=1 -timeout 30m -v -run TestRecordsEqual .

.PHONY: switch
switch: servers build ## Switch from a real Debezium Server to walferry and back, under load (780 MB once; Java 21+ in JAVA_HOME)
	cd bench && $(GO) test -tags debezium -count=1 -v -run TestSwitchFromDebeziumAndBack .

# Drivers for the programs in the docs.
DRIVERS := $(CURDIR)/.cache/drivers

.PHONY: snippets
snippets: servers ## Run the programs of docs/guides/write-events.md and docs/guides/consume.md (needs Python 3 with pip, and Node with npm)
	[ -d $(DRIVERS)/python ] || python3 -m pip install --quiet --target $(DRIVERS)/python 'psycopg[binary]==3.3.10'
	[ -d $(DRIVERS)/node_modules ] || npm install --silent --no-save --prefix $(DRIVERS) pg@8.23.1
	[ -d $(DRIVERS)/java ] || mvn --quiet --batch-mode -Dmaven.repo.local=$(CURDIR)/.cache/m2 dependency:copy \
		-Dartifact=org.postgresql:postgresql:42.7.15 -DoutputDirectory=$(DRIVERS)/java
	$(GO) test -tags snippets -count=1 -run TestSnippets ./test/integration/stream

##@ Measurements

.PHONY: bench
bench: servers build ## Measure walferry beside others (QUICK=1: minutes; PEERS=1: Debezium as well; BASE=commit: its build as well; BENCH: more flags)
	cd bench && $(GO) build -o ../bin/bench .
	bin/bench $(if $(QUICK),--quick) $(if $(PEERS),--peers) $(if $(BASE),--base $(BASE)) $(BENCH)

.PHONY: speed
speed: servers ## Measure outbox, inbox, consume and saga beside hand-written code (RUN='Subscribe|Release': only these)
	sh test/servers/rabbitmq.sh
	cd test/services && $(GO) test -tags speed,rabbitmq -timeout 30m -run '^$$' -bench '$(or $(RUN),.)' -benchtime 1x
	cd examples/shop && $(GO) test -timeout 30m -run '^$$' -bench '$(or $(RUN),.)' -benchtime 1x ./test

.PHONY: benchmarks
benchmarks: ## Run the Go benchmarks of single packages (RUN=Decode: only these)
	$(unit_packages) && $(GO) test -run '^$$' -bench '$(or $(RUN),.)' -benchmem $$packages

# The core is what an event and an LSN pass through, without metrics.
CORE = $(filter-out %_test.go bridge/metrics.go,$(wildcard $(addsuffix /*.go,bridge replication decode event route sink sink/kafka checkpoint checkpoint/kafkastore)))

.PHONY: core
core: ## Count the core's lines of code, without blank lines and comments
	@grep -hvE '^[[:space:]]*(//.*)?$$' $(CORE) | wc -l

##@ Servers and test data

.PHONY: servers
servers: ## Fetch Postgres, Kafka, NATS and ElasticMQ for the integration tests into .cache, once
	sh test/servers/fetch.sh
	sh test/servers/elasticmq.sh
	$(GO) run ./test/servers/prepare

.PHONY: neighbours
neighbours: ## Install PgBouncer, Patroni and pg_upgrade for FAULT=neighbours into .cache, once (needs micromamba and apt-get)
	sh test/servers/neighbours.sh

.PHONY: prometheus
prometheus: ## Install Prometheus for alerts and drills into .cache, once (needs apt-get)
	sh test/servers/prometheus.sh

.PHONY: chromium
chromium: ## Install Chromium for page and docs-test into .cache, unless it is on PATH (needs apt-get)
	$(if $(CHROMIUM),,sh test/servers/debian.sh chromium usr/lib/chromium/chromium chromium chromium-common fonts-inter)

.PHONY: captures
captures: servers ## Write the captured streams in testdata anew, from Postgres 14 to 18
	$(GO) test -tags capture -count=1 -run TestCapture ./test/integration/stream

##@ Releases

RELEASE_TOOLS := .cache/bin/goreleaser-$(GORELEASER_VERSION) .cache/bin/cyclonedx-gomod-$(CYCLONEDX_VERSION)
goreleaser = PATH="$(CURDIR)/.cache/bin:$$PATH" .cache/bin/goreleaser-$(GORELEASER_VERSION)

.PHONY: release-check
release-check: servers $(RELEASE_TOOLS) ## Build a release without images into dist/, check its chart, and run the quick start with its binary (needs micromamba)
	GO='$(GO)' sh test/servers/helm.sh
	$(goreleaser) check
	$(goreleaser) release --snapshot --clean --skip=docker
	mkdir dist/unpacked && tar -xzf dist/walferry_*_$$($(GO) env GOOS)_$$($(GO) env GOARCH).tar.gz -C dist/unpacked
	$(GO) test -tags helm,release -count=1 -v -run TestTheArchive ./test/helm
	WALFERRY_TEST_BINARY='$(CURDIR)/dist/unpacked/walferry' $(GO) test -count=1 -run TestQuickStart ./test/integration/setup

.PHONY: release
release: $(RELEASE_TOOLS) ## Push the image of the tag that is checked out, and draft its release (.github/workflows/release.yml does it)
	$(goreleaser) release --clean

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
