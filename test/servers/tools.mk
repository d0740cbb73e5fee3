# The targets that install servers and tools. Each installs into .cache, once. The Makefile includes this file.

GOLANGCI_LINT_VERSION := v2.15.0
GORELEASER_VERSION := v2.17.0
CYCLONEDX_VERSION := v1.10.0
GOVULNCHECK_VERSION := v1.11.0
ZENSICAL_VERSION := 0.1.6

GOLANGCI_LINT := .cache/bin/golangci-lint-$(GOLANGCI_LINT_VERSION)
ZENSICAL := .cache/zensical-$(ZENSICAL_VERSION)/bin/zensical
RELEASE_TOOLS := .cache/bin/goreleaser-$(GORELEASER_VERSION) .cache/bin/cyclonedx-gomod-$(CYCLONEDX_VERSION)
SQS_CONSUMER := .cache/sqs/consumer.py

### Servers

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

### Tools and clients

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

.cache/frameworks/installed: test/integration/destinations/rabbitmq/testdata/pom.xml
	rm -rf $(@D)
	python3 -m venv $(@D)/python
	$(@D)/python/bin/pip install -q celery==5.7.0
	mvn -q -B -f $< org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies -DoutputDirectory='$(CURDIR)/$(@D)/java'
	touch $@

.cache/migration-tools/installed: test/integration/commands/setup/testdata/flyway/pom.xml
	rm -rf $(@D)
	python3 -m venv $(@D)/python
	$(@D)/python/bin/pip install -q Django==5.2.20 alembic==1.20.1 SQLAlchemy==2.1.10 'psycopg[binary]==3.3.11'
	mvn -q -B -f $< org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies -DoutputDirectory='$(CURDIR)/$(@D)/java'
	touch $@

# The clients for Python and Node are installed twice: without extras, and with the codecs of docs/reference/readers.md.
AIOKAFKA_VERSION := 0.14.0
KAFKA_PYTHON_VERSION := 3.0.12
KAFKAJS_VERSION := 2.2.4

.cache/readers/installed: test/integration/destinations/formats/testdata/readers/pom.xml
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
