# The test suites (test/README.md). Each is a target, whose comment names its stage:
#
#   NAME: build ## STAGE: description
#
# The workflow runs STAGES for each change, and .ci/run all of them but "race" and "slow". The stage
# "scheduled" runs nightly, and "soak" only on request.
# `make soak SUITE=NAME` sets LONG, which selects the long form of a suite.
STAGES = quick race seeds clusters ecosystem slow

COUNT ?= 1
JOBS ?= 4
# The limit of a suite. Each test has its own limits, which are longer on a busy machine.
TIMEOUT ?= 180m
# A test that hangs on fake time has no limit of its own. $(call limit,TIME) ends its package with
# Go's stack dump while CI still runs, unless more work or another TIMEOUT was asked for.
MORE_WORK = $(LONG)$(CHRONIK_SEEDS)$(RAPID_CHECKS)$(filter-out 1,$(COUNT))
limit = -timeout $(if $(MORE_WORK)$(filter-out file,$(origin TIMEOUT)),$(TIMEOUT),$(1))
FUZZTIME ?= 10s
SEEDS ?= 1000
COMMANDSEEDS ?= 40
SIMSEEDS ?= 200
MINUTES ?= 20
RATE ?= 20
DAYS ?= 3
SEED ?= 0
ROUNDS ?= 10
KILLS ?= 20
RECORDS ?= 10000000
SIZE ?= 20
STORE ?= versitygw
# The suites conformance and streams replicate through the bucket of a real server, if this is set.
ZONES ?=
STORES ?= versitygw seaweedfs minio azurite

# $(call members,STAGES) returns the suites of stages in the order of this file; listing describes them.
MARK := \#\#
alternatives = $(subst $() ,|,$(strip $(1)))
members = $(shell sed -nE 's/^([a-z0-9-]+):.* $(MARK) ($(call alternatives,$(1))): .*/\1/p' test/suites.mk)
listing = for stage in $(1); do echo "$$stage:"; sed -nE "s/^([a-z0-9-]+):.* $(MARK) $$stage: /  \1\t/p" test/suites.mk | expand -t 18; done

# $(call suites,NAMES,STAGES) is the command that runs the named suites and stages, which must be among STAGES.
comma := ,
suites = $(call checked,$(strip $(subst $(comma), ,$(1))),$(2))
checked = $(if $(filter list,$(1)),$(call listing,$(2)),\
  $(if $(filter-out $(2) $(call members,$(2)),$(or $(1),none)),\
    { echo "$(foreach name,$(filter-out $(2) $(call members,$(2)),$(1)),There is no suite $(name) here. )Name one of these stages or suites:"; $(call listing,$(2)); exit 2; } >&2,\
    $(MAKE) --no-print-directory build && ALONE='$(ALONE)' JOBS=$(JOBS) BACKGROUND='$(BACKGROUND)' \
      scripts/suites.sh $(filter $(1) $(call members,$(1)),$(SUITES))))

SUITES := $(call members,$(STAGES) scheduled soak)
CHECKS = lint lint-scripts repository race
INTEGRATION = seeds clusters ecosystem slow
# These suites keep all processors busy, which tests in real time beside them would notice.
ALONE = $(if $(LONG),$(SUITES),test race units matrix simulation arm64 portable machines $(call members,soak))
# These only compute, so they can use the CPU time that other suites leave while they wait.
BACKGROUND = lint

.PHONY: $(SUITES)

# CI runs the same random histories each time; the long forms try new ones.
ifndef LONG
$(call members,$(STAGES) scheduled): export RAPID_SEED ?= 1
$(call members,$(STAGES) scheduled): export CHURN_SEED ?= 1
endif

# The tests that stand beside the code, but for the simulation of whole clusters and the matrix.
UNITS = $$($(GO) list ./chroniktest/... ./cmd/... ./internal/... ./test/bench ./test/lib/lab ./test/lib/comparison | grep -vE '/testing/(sim|matrix)$$')
# With the tag synctests, franz-go's client does not stop fake time. The tag integration adds the
# tests that need the machine or real time, and the long ones.
TAGS = -tags integration,synctests
REPORT = | $(GO) run ./test/report
# Only Go's tools get the variables of FAST_GO: tests and their nodes collect garbage as for users.
USUAL_GC = env -u GOGC -u GOMEMLIMIT
# Tests on fake time measure no memory, and run faster with fewer collections.
QUICK_TEST = $(FAST_GO) test -exec '$(USUAL_GC) GOGC=400'
GO_TEST = $(FAST_GO) test -exec '$(USUAL_GC)'
RUN_TESTS = CHRONIK_BIN='$(CURDIR)/bin/chronik' $(GO_TEST) -tags integration -count=$(COUNT) -v
QUIET_NET = -exec '$(USUAL_GC) "$(CURDIR)/scripts/quiet-net.sh"'
QUIETLY = 2>&1 | scripts/quiet-test.sh
INSTALL = scripts/clients.sh
REQUIRE = CHRONIK_REQUIRE_CLIENTS=1 scripts/clients.sh
# Tests that run an earlier release, which they build from the repository's history.
UPGRADES = Release|Upgrade

# Most of the time of `make test` goes into compiling and linking, so it chooses the packages that
# every record passes through; the suite units runs all. A new package in one of these three wings
# joins both, and any other only units.
CORE = $$($(GO) list ./internal/storage/... ./internal/cluster/... ./internal/coord/... | grep -vE '/nodes$$|/schemas/') \
  ./internal/base/record ./internal/base/wire
# These run franz-go's client on fake time.
KAFKA_API = ./internal/node/kafka/kafkaapi ./internal/node/kafka/listener ./internal/node/broker/...
WHOLE_NODES = $$($(GO) list ./internal/.../nodes | grep -v /cli/)
# One test of each feature, on whole nodes. These names follow "Test".
FEATURES = GroupRebalancesAndRestart Transactions QueueReadsCommittedRecords DeadLettersWithoutCopies \
  SchemasSurviveRestart ValidationByID TieredTopic ForkAtTime RestoreFromBucket UndoTopic \
  PromotionEndsTransactions TransitWhileTheBucketFails PurgeErasesTable Cutover Search \
  CountsAndLatestValues ProduceOverHTTP ConsoleCountsAgree RolesOverHTTP MetricNames \
  OAuthOverHTTP HTTPSAndClientCertificates RoutesForEachCaller QueueCountsAgainstTheQuota \
  HTTPChangesOfCluster ChangesAfterUpgrade UndoCompacted PromoteStreamsGroup \
  LinkLogsInWithPasswordsAndCertificates RolesAfterReauthentication
# Go reuses a result while the code, and the files and variables that the test has read, are the
# same. It does not see what rapid reads before the tests begin. COUNT=1 runs them all again.
AGAIN = $(or $(filter-out file,$(origin COUNT)),$(LONG),$(filter RAPID_%,$(.VARIABLES)))
SHORT_TEST = $(QUICK_TEST) -short -json -p 3 $(if $(AGAIN),-count=$(COUNT)) $(call limit,20m)

FAKE_TIME = -tags synctests$(if $(PORTABLE),$(comma)portable)

# The three real nodes come first, because they mostly wait. -short runs fewer seeds of each history.
# Only whole nodes get the tag synctests, with which all that imports franz-go's client is compiled
# a second time.
test: build ## quick: storage, replication, the controller, the coordinators, Kafka's API, three real nodes, and one test of each feature
	@echo 'Testing three real nodes, storage, replication and the coordinators. Each package is printed as it ends.'
	@CHRONIK_BIN='$(abspath $(BINARY))' $(SHORT_TEST) ./test/smoke ./internal/testing/tidy $(CORE) $(REPORT)
	@echo "Testing Kafka's API, the assembly of a node, and a sample of all operations on all kinds of topic."
	@$(SHORT_TEST) $(FAKE_TIME) -skip '^TestCell$$' $(KAFKA_API) ./internal/testing/matrix ./internal/testing/lifecycle $(REPORT)
	@echo 'Testing each feature on whole nodes.'
	@$(SHORT_TEST) $(FAKE_TIME) -run '^Test($(call alternatives,$(FEATURES)))$$' $(WHOLE_NODES) $(REPORT)
	@echo 'All passed. Left to `make units`: the commands, the HTTP API, object storage, search, tables, schema formats, the rest of base, and all seeds.'

TYPECHECK = $(GO) run -modfile=tools/go.mod tools/typecheck/main.go
lint: build ## quick: gofmt, vet and staticcheck; the types for macOS; the functions that the build repeats
	@test -z "$$(gofmt -l tools/*/ chroniktest cmd internal test | tee /dev/stderr)"
	$(FAST_GO) vet $(TAGS) ./...
	$(FAST_GO) vet -tags synctests ./... # the files of `go test ./...` must compile without the others
	GOGC=200 $(GO) tool -modfile=tools/go.mod staticcheck $(TAGS) ./...
	$(GO) -C tools vet ./... && $(GO) -C tools tool staticcheck ./...
	$(TYPECHECK) darwin/arm64 synctests ./...
	$(TYPECHECK) linux/amd64 synctests,portable ./...
	GO='$(GO)' scripts/repeats.sh

repository: build ## quick: the notices, the workflow, this file, .ci/run and the mutations' patches
	$(GO) test -tags integration -count=1 -timeout $(TIMEOUT) -skip Vulncheck ./test/mutate ./test/release

NODE_TOOLS = $(CURDIR)/.cache/clients/eslint/node_modules
lint-scripts: ## quick: ShellCheck, Ruff, ESLint and TypeScript
	$(REQUIRE) shellcheck ruff eslint
	git ls-files -z '*.sh' .ci/run | xargs -0 shellcheck --severity=warning
	git ls-files -z '*.py' | xargs -0 .cache/clients/ruff/bin/ruff check --quiet --no-cache
	git ls-files -z '*.js' '*.cjs' | NODE_PATH='$(NODE_TOOLS)' xargs -0 '$(NODE_TOOLS)/.bin/eslint' --config tools/js/eslint.config.cjs --max-warnings 0
	'$(NODE_TOOLS)/.bin/tsc' --project tools/js

# One processor for each package: the detector compares the order of events, so it needs no
# parallelism.
RACE = CGO_ENABLED=1 $(GO_TEST) $(TAGS) -race -cpu 1
# The packages whose code starts goroutines or has locks, and the tests of whole nodes, but not the
# simulation, which would take as long as all others.
CONCURRENT = $$(grep -rlE --include='*.go' --exclude='*_test.go' '^\s+go |\.Go\(|sync\.(RW)?Mutex|atomic\.' chroniktest internal | xargs -n 1 dirname | sort -u | sed '/\/sim$$/d; s,^,./,') ./internal/.../nodes
race: ## race: the race detector on the packages with goroutines or locks (needs gcc). Long: all packages and seeds
ifndef LONG
	$(RACE) -short -p 3 -skip '^Test(S3|Azurite)' -count=$(COUNT) -timeout $(TIMEOUT) $(CONCURRENT)
else
	$(RACE) -timeout 60m $(UNITS) ./internal/testing/sim
endif

# The integration suites start in this order, so the longest come first.

# TestS3… and TestAzurite… need a server, and run in buckets.
units: build ## seeds: all tests beside the code, with all seeds, also those with real sockets, processes and allocation counts
	$(GO_TEST) $(TAGS) -json -p 3 -parallel 6 -skip '^Test(S3|Azurite)' -count=$(COUNT) $(call limit,30m) ./test/report ./test/oracle $(UNITS) $(REPORT)

matrix: ## seeds: each route, command, Kafka API and dynamic setting on each kind of topic and group
	$(QUICK_TEST) $(TAGS) -json -skip '^TestCell$$' -count=$(COUNT) $(call limit,30m) ./internal/testing/matrix $(REPORT)

simulation: ## seeds: whole clusters on fake time under faults, with fixed seeds (internal/testing/sim/README.md). Long: also storage and streams, with new seeds, or from SEED on
ifndef LONG
	$(QUICK_TEST) $(TAGS) -count=$(COUNT) $(call limit,30m) -v ./internal/testing/sim $(QUIETLY)
else
	CHRONIK_SEEDS=$(SEEDS) $(GO) test $(TAGS) -count=1 -timeout 60m -run 'History|TestCrashes' ./internal/storage/wal ./internal/storage/store
	CHRONIK_SEEDS=$(COMMANDSEEDS) $(GO) test $(TAGS) -count=1 -timeout 60m -run 'Histor|Model|Exact' ./internal/cluster/controller/... ./internal/cluster/replication ./internal/cluster/replica ./internal/views/search ./internal/views/table
	RAPID_CHECKS=$(SEEDS) $(GO) test $(TAGS) -count=1 -timeout 60m ./internal/storage/log ./internal/coord/group ./internal/base/vfs
	CHRONIK_SEEDS=$(SIMSEEDS) $(GO) test $(TAGS) -count=1 -timeout 120m -v ./internal/testing/sim -from $(SEED) $(QUIETLY)
endif

cluster: build ## clusters: three real nodes: replication, restarts, clients and groups under kills, power cuts. Long: groups in ROUNDS (10) of kills and pauses
ifndef LONG
	$(INSTALL) kcat python java gomodules
	$(RUN_TESTS) -timeout $(TIMEOUT) -skip '$(UPGRADES)|Arm64' ./test/cluster ./test/lib/node $(QUIETLY)
else
	$(INSTALL) python java gomodules
	$(RUN_TESTS) -timeout 120m ./test/cluster -run 'GroupOf' -rounds $(ROUNDS) $(QUIETLY)
endif

hosts: build ## slow: one node with a lasting fault of its network, disk or DNS, under Java, librdkafka and franz-go (needs root). Long: each fault on a leader and on the controller
	$(INSTALL) iproute nftables strace python java
	$(RUN_TESTS) -timeout $(TIMEOUT) -parallel 2 ./test/hosts $(if $(LONG),-long) $(FLAGS) $(QUIETLY)

clients: build ## ecosystem: franz-go, sarama, kafka-go, librdkafka, kafka-python, aiokafka, kafkajs, Java, Kafka's tools, and serializers with the schema registry
	$(INSTALL) kcat strace python js java avro gomodules
	$(RUN_TESTS) -timeout $(TIMEOUT) ./test/clients $(QUIETLY)

releases: build ## clusters: live upgrades from the newest release and back; the data of the first and the newest release. Long: ROUNDS (10) times
	$(RUN_TESTS) -timeout $(TIMEOUT) -run '$(UPGRADES)' -skip OlderRelease ./test/cluster $(if $(LONG),-rounds $(ROUNDS)) $(QUIETLY)

containers: build ## slow: the image on Podman: the guides, compose files, Testcontainers and an upgrade (needs root). Long: an archive for amd64 and arm64
	$(INSTALL) iproute podman compose junit
	$(GO) -C tools list -deps ./image >/dev/null # downloads modules; the tests have no network
	$(RUN_TESTS) -timeout $(TIMEOUT) -run LastRelease ./test/lib/node $(QUIETLY)
	MAKEFLAGS= $(RUN_TESTS) -timeout $(TIMEOUT) -skip DockerEngine ./test/containers $(if $(LONG),-architectures 'amd64 arm64') $(QUIETLY)

docker: build ## slow: both images on Docker Engine: Testcontainers' modules in four languages, Spring Boot, Quarkus, and the manual's recipes (needs root and Debian 12). Long: the time to the first record, beside Apache Kafka
	$(INSTALL) iproute docker compose junit spring quarkus tcpython tcjs tcgo testshell $(if $(LONG),java)
	$(GO) -C tools list -deps ./image >/dev/null # downloads modules; the tests have no network
	MAKEFLAGS= $(RUN_TESTS) -timeout $(TIMEOUT) -run DockerEngine ./test/containers $(if $(LONG),-compare) $(FLAGS) $(QUIETLY)

tables: build ## ecosystem: tables, read by pyiceberg, DuckDB and Iceberg's library after KILLS (20) of nodes; counts and latest values, compared with DuckDB
	$(INSTALL) tables iceberg
	$(RUN_TESTS) -timeout $(TIMEOUT) ./test/tables -kills $(KILLS) $(QUIETLY)

PICTURES = -screenshots '$(if $(SCREENSHOTS),$(abspath $(SCREENSHOTS)))'
console: build ## slow: the pages and actions of the web console, in headless Chromium; SCREENSHOTS=DIR saves pictures. Long: time and weight of pages with 10,000 topics and groups
ifndef LONG
	$(INSTALL) chromium axe oidc
	$(RUN_TESTS) -timeout $(TIMEOUT) -skip CrawlAsAdmin ./test/console $(PICTURES) $(QUIETLY)
else
	$(RUN_TESTS) -timeout 30m ./test/console -run TestScale -scale
endif

examples: build ## ecosystem: the guides' programs in Java, Python, Go and Node, their tests with Go, pytest and JUnit, a published port
	$(INSTALL) kcat pytest junit js tables
	$(RUN_TESTS) -timeout $(TIMEOUT) ./test/examples $(QUIETLY)

kerberos: build ## ecosystem: logins of Java, librdkafka, franz-go, commands and a link with tickets of MIT's KDC
	$(INSTALL) kerberos kcat java
	$(RUN_TESTS) -timeout $(TIMEOUT) ./test/kerberos $(QUIETLY)

buckets: build ## ecosystem: the access to object stores, with a real S3-compatible server and Azurite. Long: also tables after KILLS (20), a restore and a second region, with each of STORES (needs micromamba)
ifndef LONG
	$(INSTALL) versitygw azurite
	$(RUN_TESTS) $(TAGS) -timeout $(TIMEOUT) -run 'S3|Azurite' ./internal/remote/bucket $(QUIETLY)
else
	$(REQUIRE) $(STORES) tables iceberg
	for store in $(STORES); do \
	  export CHRONIK_STORE=$$store; tests=S3; [ $$store != azurite ] || tests=Azurite; \
	  $(RUN_TESTS) $(TAGS) -timeout 20m -run $$tests ./internal/remote/bucket $(QUIETLY) && \
	  $(RUN_TESTS) -timeout 60m ./test/tables -run TestKills -kills $(KILLS) $(QUIETLY) && \
	  $(RUN_TESTS) -timeout 20m ./test/cluster -run 'TestSecondRegion|TestRestoreFromStore' $(QUIETLY) || exit 1; done
endif

memory: build ## clusters: nodes with a memory limit of 256 MiB under load; CGROUP=DIR runs them in real cgroups below DIR
	$(RUN_TESTS) -timeout $(TIMEOUT) ./test/memory -cgroup '$(CGROUP)' $(if $(LONG),-long) $(QUIETLY)

monitoring: build ## clusters: the alerts and the dashboard, with real faults and a real Prometheus
	$(INSTALL) prometheus promtool
	$(RUN_TESTS) -timeout $(TIMEOUT) ./test/monitoring $(QUIETLY)

installs: build ## slow: installations from a clone and from each package; equal bytes from two builds; vulncheck with a mock database
	$(INSTALL) rpm
	MAKEFLAGS= $(GO_TEST) -tags integration -count=$(COUNT) -timeout $(TIMEOUT) -v ./test/install $(QUIETLY)
	$(RUN_TESTS) -timeout $(TIMEOUT) -run Vulncheck ./test/release $(QUIETLY)

powercut: build ## clusters: power cuts on ext4 in a loop-mounted image (needs root)
	$(RUN_TESTS) -p 1 -timeout $(TIMEOUT) ./test/lib/ext4 ./test/powercut $(QUIETLY)

kills: build ## clusters: all acknowledged records after kill -9 and power cuts under load. Long: 1 GB of text
	$(INSTALL) kcat
	$(RUN_TESTS) -timeout $(TIMEOUT) ./test/crash $(if $(LONG),-long) $(QUIETLY)

manual: build ## ecosystem: the commands of the README and the guides, with their output; the cost of a start
	$(INSTALL) pytest
	$(RUN_TESTS) -timeout $(TIMEOUT) -skip ThreeNodes ./test/smoke $(QUIETLY)

fake: build ## ecosystem: responses compared with those of franz-go's kfake
	$(RUN_TESTS) -timeout $(TIMEOUT) ./test/oracle/fake $(QUIETLY)

# The scheduled stage

older-releases: build ## scheduled: live upgrades from all releases but the newest, and back; their data directories and buckets. Long: ROUNDS (10) times
	$(RUN_TESTS) -timeout $(TIMEOUT) -run OlderRelease ./test/cluster $(if $(LONG),-rounds $(ROUNDS)) $(QUIETLY)

everyday: build ## scheduled: ordinary situations, which must be no worse than with earlier releases (needs root). FLAGS='-releases COMMIT,...' names others
	$(INSTALL) strace python
	$(RUN_TESTS) -timeout $(TIMEOUT) -parallel 4 ./test/everyday $(FLAGS) $(QUIETLY)

console-views: build ## scheduled: each view of each page of the web console, with axe-core; SCREENSHOTS=DIR saves pictures of them
	$(INSTALL) chromium axe
	$(RUN_TESTS) -timeout $(TIMEOUT) -run CrawlAsAdmin ./test/console $(PICTURES) $(QUIETLY)

damage: build ## scheduled: each fault of each kind of file, on one node of three. SEED (0) picks the files and positions
	$(RUN_TESTS) -timeout $(TIMEOUT) ./test/damage -seed $(SEED) $(QUIETLY)

full-disks: build ## scheduled: each remedy for a full disk, on small ext4 and XFS file systems (needs root)
	$(REQUIRE) xfs
	$(RUN_TESTS) -timeout $(TIMEOUT) ./test/fulldisk $(QUIETLY)

providers: build ## scheduled: the guides to Keycloak and Active Directory (Samba), with real servers in a private network (needs root)
	$(REQUIRE) iproute kerberos kcat keycloak samba
	$(RUN_TESTS) -timeout $(TIMEOUT) ./test/providers $(QUIETLY)

kafka-tools: build ## scheduled: MirrorMaker 2 in both directions with Apache Kafka, the tools of Kafka 4.3 and 4.4, Java 0.11, and sarama after a restore
	$(REQUIRE) java mirror oldest newest gomodules
	$(RUN_TESTS) -timeout $(TIMEOUT) ./test/tools $(QUIETLY)

pods: build ## scheduled: the Helm chart on a real Kubernetes cluster, under Java and librdkafka (needs root, cgroups v1 and micromamba)
	if test/kubernetes/pods/cluster.sh machine; then $(INSTALL) kubernetes containerd python java; fi
	$(RUN_TESTS) -timeout $(TIMEOUT) -run LastRelease ./test/lib/node $(QUIETLY) # builds it; the tests have no network
	$(RUN_TESTS) -timeout $(TIMEOUT) -parallel 3 ./test/kubernetes/pods $(FLAGS) $(QUIETLY)

machines: build ## scheduled: the .deb and the Linux guide on three virtual machines, with reboots, power cuts, clock steps and failing disks (needs root and Debian 12)
	if test/machines/check.sh; then $(INSTALL) machines python java; fi
	$(RUN_TESTS) -timeout $(TIMEOUT) -run LastRelease ./test/lib/node $(QUIETLY) # builds it; the tests have no network
	$(GO) tool -n -modfile=tools/go.mod nfpm >/dev/null
	$(RUN_TESTS) -timeout $(TIMEOUT) ./test/machines $(FLAGS) $(QUIETLY)

portable: ## scheduled: make test with the code for macOS and other processors (*_other.go), which compiles everything again
	GOFLAGS=-tags=portable $(MAKE) --no-print-directory test PORTABLE=1 BINARY=.run/chronik-portable COUNT=$(COUNT)

ageing: ## scheduled: three nodes with backups stop growing under churn, in ten retention periods of fake time
	$(QUICK_TEST) $(TAGS) -count=$(COUNT) -timeout $(TIMEOUT) -v ./test/ageing $(FLAGS)

ARM64_TEST = GOARCH=arm64 $(FAST_GO) test -exec '$(USUAL_GC) qemu-aarch64' -tags synctests -short -json -count=$(COUNT) -timeout $(TIMEOUT)
WITH_FORMATS = $$(grep -rl --include='*_test.go' '"chronik/test/lib/golden"' ./internal | xargs -n 1 dirname | sort -u)
arm64: build ## scheduled: under QEMU, the tests of formats and storage, and a node that opens data written on amd64
	$(REQUIRE) qemu
	GOARCH=arm64 $(FAST_GO) build -o .run/chronik-arm64 ./cmd/chronik
	$(RUN_TESTS) -timeout $(TIMEOUT) -run Arm64 ./test/cluster -arm64 '$(CURDIR)/.run/chronik-arm64' $(QUIETLY)
	$(ARM64_TEST) ./internal/storage/... ./internal/base/crc32c ./internal/base/record ./internal/base/vfs ./internal/remote/format ./internal/views/search/query $(REPORT)
	$(ARM64_TEST) -run Format $(WITH_FORMATS) $(REPORT)

# Suites that have only a long form

chaos: build ## soak: a cluster changes under faults and load for MINUTES (20); SEED repeats a run
	$(RUN_TESTS) -timeout 180m ./test/chaos -minutes $(MINUTES) -seed $(SEED) $(QUIETLY)

mutate: ## soak: tests must detect deliberate violations of the design (test/mutate/mutations)
	$(GO) test -tags integration -count=1 -timeout 300m -v ./test/mutate -mutate $(QUIETLY)

fuzz: ## soak: each fuzz target for FUZZTIME (10s)
	@for pkg in $$($(GO) list ./internal/...); do \
	  targets=$$($(GO) test $(TAGS) -list '^Fuzz' $$pkg) || exit 1; \
	  for f in $$(grep '^Fuzz' <<<"$$targets"); do \
	    echo "== $$pkg $$f"; $(GO) test $(TAGS) -run '^$$' -fuzz "^$$f\$$" -fuzztime $(FUZZTIME) $$pkg || exit 1; \
	  done; done

oracle: build ## soak: every supported API version, compared with Apache Kafka
	$(REQUIRE) java
	CHRONIK_ORACLE=1 $(RUN_TESTS) -p 1 -timeout 30m ./test/oracle/... $(QUIETLY)

conformance: build ## soak: franz-go's integration tests against three nodes; RUN selects tests; ZONES=1 replicates through a bucket
	$(if $(ZONES),$(REQUIRE) versitygw)
	CHRONIK_ZONES=$(ZONES) CHRONIK_CONFORMANCE=1 $(RUN_TESTS) -timeout 60m ./test/conformance $(QUIETLY)

streams: build ## soak: exactly-once processing with Kafka Streams, Kafka Connect and Flink under kills; with ZONES=1, TestKafkaStreams replicates through a bucket
	$(REQUIRE) java streams flink python $(if $(ZONES),versitygw)
	CHRONIK_ZONES=$(ZONES) CHRONIK_STREAMS=1 $(RUN_TESTS) -timeout 60m ./test/streams $(QUIETLY)

debezium: build ## soak: Debezium and a real PostgreSQL: the guides, a table of latest rows after KILLS (20) of nodes, and an outbox after as many of its worker (needs micromamba)
	$(REQUIRE) streams debezium postgres tables iceberg
	$(RUN_TESTS) -timeout 30m ./test/smoke -run Debezium -debezium $(QUIETLY)
	$(RUN_TESTS) -timeout 30m ./test/tables -run Debezium -debezium -kills $(KILLS) $(QUIETLY)

deduplication: build ## soak: relays of six libraries repeat rows to topics with chronik.dedup.header, in each mode and codec; consumers of seven
	$(REQUIRE) python js java gomodules
	$(RUN_TESTS) -timeout 60m ./test/clients -run TestDeduplication -relay-crashes 100 $(QUIETLY)

deduplication-costs: build ## soak: the rate, the failover and the memory with chronik.dedup.header, beside those without it (2 GB)
	$(RUN_TESTS) $(QUIET_NET) -timeout 30m ./test/clients -run TestDedupCosts -dedup-costs

zones: build ## soak: replication through the bucket: bytes between network namespaces, a store that is down, kills, transactions (needs root, and an idle machine)
	$(REQUIRE) iproute versitygw python
	$(RUN_TESTS) -timeout 30m ./test/zones $(QUIETLY)

links: build ## soak: migrations from Apache Kafka 4.3.1 and 2.8 under load and kills, with all logins, a group and Kafka Streams
	$(REQUIRE) java streams kafka2 kerberos
	CHRONIK_LINKS=1 $(RUN_TESTS) -timeout 20m ./test/kerberos -run ApacheKafka $(QUIETLY)
	CHRONIK_LINKS=1 $(RUN_TESTS) -timeout 60m ./test/link -skip TestCosts $(QUIETLY)

link-costs: build ## soak: rate and memory of a link's first copy from Apache Kafka, and the cost of 10,000 idle partitions (6 GB)
	$(REQUIRE) java streams
	CHRONIK_LINKS=1 $(RUN_TESTS) $(QUIET_NET) -timeout 30m ./test/link -run TestCosts

record-costs: build ## soak: time and memory of import, counts and get, with RECORDS (10000000) of 200 bytes (7 GB)
	$(RUN_TESTS) $(QUIET_NET) -timeout 60m ./test/tables -run TestRecordCosts -records $(RECORDS)

KEYS ?= 1000000
latest-lag: build ## soak: a table of latest rows: a round's CPU time beside DuckDB; lag and memory with KEYS (1000000) under updates (10 minutes)
	$(REQUIRE) tables
	$(RUN_TESTS) ./internal/views/table/latest -run TestRoundCost -duckdb '$(CURDIR)/.cache/clients/tables/bin/python'
	$(RUN_TESTS) $(QUIET_NET) -timeout 120m ./test/tables -run TestLatestLag -keys $(KEYS)

queue-rate: build ## soak: rate and CPU time of share groups on three nodes, beside Apache Kafka (10 minutes, 3 GB); PROFILES=DIR saves CPU profiles
	$(REQUIRE) java
	CHRONIK_QUEUE_RATE=1 $(RUN_TESTS) $(QUIET_NET) -timeout 30m ./test/queue -profiles '$(if $(PROFILES),$(abspath $(PROFILES)))' $(FLAGS)

compare: build ## soak: everyday workloads, throughput by partitions, compaction, a refill, a start after a kill and rebalances, beside Apache Kafka (40 minutes, 15 GB); FLAGS selects rows
	$(REQUIRE) java
	CHRONIK_COMPARE=1 $(RUN_TESTS) $(QUIET_NET) -timeout 60m ./test/compare $(FLAGS)

chart: ## soak: the Helm chart: lint, rendering, and validation by a Kubernetes API server (needs micromamba)
	$(REQUIRE) kubernetes
	$(RUN_TESTS) -timeout 20m ./test/kubernetes $(QUIETLY)

archive: build ## soak: SIZE (20) GB to a STORE (versitygw, seaweedfs, minio) in MINUTES (20) and back, while nodes and the store fail
	$(REQUIRE) $(STORE)
	$(RUN_TESTS) -timeout 180m ./test/archive -size $(SIZE) -minutes $(MINUTES) -store $(STORE) $(QUIETLY)

producers: build ## soak: latencies with and without tiered storage in STORE, in ROUNDS (10) of half a minute, with the data in DATA (memory)
	$(REQUIRE) $(STORE)
	$(RUN_TESTS) -timeout 60m ./test/archive -run TestProducers -size 1 -store $(STORE) -rounds $(ROUNDS) -data '$(DATA)' $(QUIETLY)

day: build ## soak: latencies under RATE (20) MB/s while nodes are upgraded, added, drained, replaced and restarted, in DAYS (3) rounds of 20 minutes (70 GB)
	$(GO) test -tags integration -count=1 ./test/chaos -run TestEarlierRelease
	$(RUN_TESTS) $(QUIET_NET) -timeout 180m ./test/chaos -run TestDay -day $(RATE) -rounds $(DAYS) $(QUIETLY)

moves: build ## soak: latencies under RATE (20) MB/s with and without moves of replicas (15 minutes, 60 GB)
	$(RUN_TESTS) $(QUIET_NET) -timeout 60m ./test/chaos -run TestMoves -day $(RATE) -rounds 5 -calm 30s $(QUIETLY)

scale: build ## soak: what many partitions, connections and consumers cost (docs/deploy/sizing.md), about 10 minutes
	@mkdir -p .run
	bin/chronik bench scale --dir .run
