# make run     run a cluster of three nodes on 127.0.0.1:9092-9094, with data in ./chronik-dev
# make test    run the same tests as CI
# make help    list all targets
SHELL := /bin/bash
export CGO_ENABLED := 0
# The same for all, so that packages are compiled once. Tests are vetted by lint, and linked without DWARF in half the time.
export GOFLAGS := $(strip $(GOFLAGS) -trimpath -buildvcs=false -ldflags=-w -vet=off)
GO ?= go
TOOL = $(GO) tool -modfile=tools/go.mod
PKGS = ./...
FUZZTIME ?= 10s
SEEDS ?= 1000
COMMANDSEEDS ?= 40
SIMSEEDS ?= 200
COUNT ?= 1
# The limit of a stage of make test. Each test has its own limits, which are longer on a busy machine.
TIMEOUT ?= 180m
JOBS ?= 4
MINUTES ?= 20
RATE ?= 20
DAYS ?= 3
SEED ?= 0
ROUNDS ?= 10
KILLS ?= 20
SIZE ?= 20
STORE ?= versitygw
STORES ?= versitygw seaweedfs minio

# The commit that `chronik version` prints. Outside a repository it is empty, and the build information of Go is used.
COMMIT = $(shell git describe --always --abbrev=40 --dirty --exclude='*' 2>/dev/null)
LDFLAGS = -X chronik/internal/cli.builtFrom=$(COMMIT)

.PHONY: help run build install package installs test unit fake programs clients buckets stores tables kills cluster chaos day moves archive producers groups upgrades race sim mutate fuzz bench scale lint oracle powercut crash conformance streams proto docs clean

help: ## list all targets
	@grep -hE '^[a-z]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 12

run: build ## build, and run a cluster of three nodes on this machine
	@bin/chronik dev --nodes 3 --data chronik-dev

build: ## build bin/chronik, a static binary
	@mkdir -p bin
	$(GO) build -trimpath -buildvcs=false -ldflags '$(LDFLAGS)' -o bin/chronik ./cmd/chronik

install: ## install the binary, manual pages, completions and systemd unit below DESTDIR and PREFIX (/usr/local)
	@if command -v $(GO) >/dev/null; then $(MAKE) --no-print-directory build; else test -x bin/chronik; fi # go may be missing in the PATH of sudo
	@PREFIX='$(PREFIX)' DESTDIR='$(DESTDIR)' scripts/install.sh

package: build ## create a .tar.gz, a .deb and an .rpm for this machine's architecture in dist/
	@GO='$(GO)' scripts/package.sh

# The same random histories in each run; make sim and make cluster try others.
test: export RAPID_SEED ?= 1
test: export CHURN_SEED ?= 1

# Some stages compute and others wait, so they run beside each other. Each prints its output when it ends. All wait for build:
# with an empty cache, each would compile the same packages.
test: ## run the same tests as CI
	@$(MAKE) --no-print-directory --jobs=$(JOBS) --output-sync=target cluster unit clients lint installs powercut tables kills buckets fake

# TestS3… need a server, and run in buckets.
unit: build ## run the unit, model and crash-simulation tests of all packages
	$(GO) test -p 3 -parallel 6 -skip '^TestS3' -count=$(COUNT) -timeout $(TIMEOUT) $$($(GO) list ./... | grep -v '^chronik/test/') ./test/mutate

fake: build ## compare chronik's responses with those of franz-go's kfake
	CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=$(COUNT) -timeout $(TIMEOUT) ./test/oracle/fake ./test/oracle

programs: # that other stages test with
	scripts/clients.sh

installs: build programs ## test installations from a clone and from each package
	MAKEFLAGS= $(GO) test -count=$(COUNT) -timeout $(TIMEOUT) -v ./test/install 2>&1 | scripts/quiet-test.sh

clients: build programs ## test franz-go, sarama, kafka-go, librdkafka, kafka-python, aiokafka, kafkajs, Java and Kafka's own tools
	CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=$(COUNT) -timeout $(TIMEOUT) -v ./test/clients 2>&1 | scripts/quiet-test.sh

buckets: build programs ## test the access to object stores with a real S3-compatible server
	$(GO) test -count=$(COUNT) -timeout $(TIMEOUT) -v -run S3 ./internal/bucket 2>&1 | scripts/quiet-test.sh

tables: build programs ## compare tables with what consumers read after KILLS (20) of nodes, with pyiceberg and DuckDB
	CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=$(COUNT) -timeout $(TIMEOUT) -v ./test/tables -kills $(KILLS) 2>&1 | scripts/quiet-test.sh

stores: build programs ## like buckets, then tables after KILLS (20) and a second region, with each of STORES (versitygw seaweedfs minio; needs micromamba)
	CHRONIK_REQUIRE_CLIENTS=1 scripts/clients.sh $(STORES)
	for store in $(STORES); do \
	  CHRONIK_STORE=$$store $(GO) test -count=$(COUNT) -timeout 20m -v -run S3 ./internal/bucket 2>&1 | scripts/quiet-test.sh && \
	  CHRONIK_STORE=$$store CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=$(COUNT) -timeout 60m -v ./test/tables -run TestKills -kills $(KILLS) 2>&1 | scripts/quiet-test.sh && \
	  CHRONIK_STORE=$$store CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=$(COUNT) -timeout 20m -v ./test/cluster -run TestSecondRegion 2>&1 | scripts/quiet-test.sh || exit 1; done

powercut: build ## test power cuts on ext4 in a loop-mounted image (needs root)
	CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -p 1 -count=$(COUNT) -timeout $(TIMEOUT) -v ./test/ext4 ./test/powercut 2>&1 | scripts/quiet-test.sh

kills: build ## verify all acknowledged records after kill -9 and power cuts under load (short)
	CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=$(COUNT) -timeout $(TIMEOUT) -v ./test/crash 2>&1 | scripts/quiet-test.sh

cluster: build programs ## test three real nodes: replication, restarts, clients and groups under kills, power cuts
	CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=$(COUNT) -timeout $(TIMEOUT) -v ./test/cluster ./test/node 2>&1 | scripts/quiet-test.sh

chaos: build ## change a cluster under faults and load for MINUTES (20), and verify all records; SEED repeats a run
	CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=1 -timeout 180m -v ./test/chaos -minutes $(MINUTES) -seed $(SEED) 2>&1 | scripts/quiet-test.sh

day: build ## upgrade, add, drain, replace and restart nodes under RATE (20) MB/s, and compare the latencies of producers, in DAYS (3) rounds of 20 minutes on an idle machine with 70 GB of free space
	$(GO) test -count=1 ./test/chaos -run TestEarlierRelease
	CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -exec $(CURDIR)/scripts/quiet-net.sh -count=1 -timeout 180m -v ./test/chaos -run TestDay -day $(RATE) -rounds $(DAYS) 2>&1 | scripts/quiet-test.sh

moves: build ## compare the latencies of producers of RATE (20) MB/s with and without moves of replicas (15 minutes on an idle machine with 60 GB of free space)
	CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -exec $(CURDIR)/scripts/quiet-net.sh -count=1 -timeout 60m -v ./test/chaos -run TestMoves -day $(RATE) -rounds 5 -calm 30s 2>&1 | scripts/quiet-test.sh

archive: build ## write SIZE (20) GB to an S3-compatible STORE (versitygw, seaweedfs, minio) in MINUTES (20), and read it back while nodes are killed and the store fails
	CHRONIK_REQUIRE_CLIENTS=1 scripts/clients.sh $(STORE)
	CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=1 -timeout 180m -v ./test/archive -size $(SIZE) -minutes $(MINUTES) -store $(STORE) 2>&1 | scripts/quiet-test.sh

producers: build ## compare the latencies of producers with and without tiered storage in STORE, in ROUNDS (10) rounds of half a minute, with their data in DATA (memory)
	CHRONIK_REQUIRE_CLIENTS=1 scripts/clients.sh $(STORE)
	CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=1 -timeout 60m -v ./test/archive -run TestProducers -size 1 -store $(STORE) -rounds $(ROUNDS) -data '$(DATA)' 2>&1 | scripts/quiet-test.sh

crash: build ## like kills, with 1 GB of text (long; power cuts need root)
	CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=$(COUNT) -timeout 60m -v ./test/crash -long 2>&1 | scripts/quiet-test.sh

groups: build programs ## test groups of real clients in ROUNDS (10) of kills and pauses of members and coordinators (long)
	CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=1 -timeout 120m -v ./test/cluster -run 'GroupOf' -rounds $(ROUNDS) 2>&1 | scripts/quiet-test.sh

upgrades: build ## upgrade a cluster from the last release and back under load, ROUNDS (10) times (long)
	CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=1 -timeout 60m -v ./test/cluster -run 'TestRollingUpgrade|TestReleased' -rounds $(ROUNDS) 2>&1 | scripts/quiet-test.sh

race: ## run the unit tests with the race detector (needs gcc)
	CGO_ENABLED=1 $(GO) test -race -timeout 40m $$($(GO) list ./... | grep -v '^chronik/test/')

sim: ## simulate storage, streams and whole clusters with many seeds (docs/simulation.md)
	CHRONIK_SEEDS=$(SEEDS) $(GO) test -count=1 -timeout 60m -run 'History|TestCrashes' ./internal/wal ./internal/store
	CHRONIK_SEEDS=$(COMMANDSEEDS) $(GO) test -count=1 -timeout 60m -run 'Histor|Model|Exact' ./internal/controller/... ./internal/stream ./internal/replica ./internal/search ./internal/table
	RAPID_CHECKS=$(SEEDS) $(GO) test -count=1 -timeout 60m ./internal/log ./internal/group ./internal/vfs
	CHRONIK_SEEDS=$(SIMSEEDS) $(GO) test -count=1 -timeout 60m -run 'TestSimulation|TestDeterminism|TestTables' ./internal/sim

mutate: ## check that tests detect deliberate violations of the design (docs/mutations.md)
	$(GO) test -count=1 -timeout 120m -v ./test/mutate -mutate 2>&1 | scripts/quiet-test.sh

fuzz: ## run each fuzz target for FUZZTIME (10s)
	@for pkg in $$($(GO) list ./internal/...); do \
	  for f in $$($(GO) test -list '^Fuzz' $$pkg 2>/dev/null | grep '^Fuzz'); do \
	    echo "== $$pkg $$f"; $(GO) test -run '^$$' -fuzz "^$$f\$$" -fuzztime $(FUZZTIME) $$pkg || exit 1; \
	  done; done

bench: build ## measure the rows of docs/benchmarks.md, with one node and with three
	scripts/bench.sh

scale: build ## measure what many partitions, connections and consumers cost (docs/scaling.md), about 10 minutes
	@mkdir -p .run
	bin/chronik bench scale --dir .run

lint: build ## run gofmt, vet and staticcheck
	@test -z "$$(gofmt -l cmd internal test | tee /dev/stderr)"
	$(GO) vet $(PKGS)
	$(TOOL) staticcheck $(PKGS)

oracle: build programs ## compare every supported API version with Apache Kafka (installs it)
	CHRONIK_ORACLE=1 $(GO) test -p 1 -count=1 -timeout 30m -v ./test/oracle/... 2>&1 | scripts/quiet-test.sh

conformance: build ## run franz-go's integration tests against three nodes; RUN selects tests (long)
	CHRONIK_CONFORMANCE=1 CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=1 -timeout 60m -v ./test/conformance 2>&1 | scripts/quiet-test.sh

streams: build ## test exactly-once processing with Kafka Streams, Kafka Connect and Flink under kills (long)
	CHRONIK_REQUIRE_CLIENTS=1 scripts/clients.sh streams flink
	CHRONIK_STREAMS=1 CHRONIK_BIN=$(CURDIR)/bin/chronik $(GO) test -count=$(COUNT) -timeout 60m -v ./test/streams 2>&1 | scripts/quiet-test.sh

proto: ## regenerate internal/metadata/*.pb.go (needs protoc)
	$(GO) generate ./internal/metadata

docs: ## regenerate generated pages in docs/, and the OpenAPI document
	$(GO) test ./internal/admin -run TestOpenAPI -update
	$(GO) test ./internal/cli -run TestGeneratedDocs -update
	$(GO) test ./test/oracle -run TestDocs -update
	$(GO) test ./test/mutate -run TestPage -record

clean: ## remove bin and dist
	rm -rf bin dist
