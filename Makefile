# make run     run a cluster of three nodes on 127.0.0.1:9092-9094, with data in ./chronik-dev
# make test    run the main tests, which need only Go
# make help    list the targets
#
# On two slow cores with an empty cache, the build takes about 4 minutes, and the tests 5 more.
#
# The targets run, test and install also work on macOS, with GNU make 3.81, bash 3.2 and BSD's tools.
SHELL := /bin/bash -o pipefail
export CGO_ENABLED := 0
# The same for all, so that packages are compiled once. Tests are vetted by lint. Stack traces and
# profiles need no DWARF, which slows down the compiler and the linker, and adds 20 MB. Packages
# compile in parallel, so one thread for each (-c=1) is enough, and saves a tenth of the CPU time.
export GOFLAGS := $(strip $(GOFLAGS) -trimpath -buildvcs=false '-gcflags=all=-dwarf=false -c=1' -ldflags=-w -vet=off)
GO ?= go
# The compiler and the linker collect garbage only near 1 GiB, which saves a quarter of their CPU time.
FAST_GO = GOGC=off GOMEMLIMIT=1GiB $(GO)
BINARY = bin/chronik
ARCHITECTURES ?= amd64 arm64
TEST_IMAGE = dist/chronik-test-image.tar

# The commit that `chronik version` prints. Outside a repository it is empty, and the build information of Go is used.
COMMIT = $(shell git describe --always --abbrev=40 --dirty --exclude='*' 2>/dev/null)
LDFLAGS = -w -X chronik/internal/cli.builtFrom=$(COMMIT)

.PHONY: help run build install package image test one cover check vulncheck integration soak ci lab bench proto docs clean

help: ## list these targets
	@grep -hE '^[a-z]+:.* ## ' Makefile | awk -F ':.* ## ' '{ printf "%-13s%s\n", $$1, $$2 }'

run: build ## build, and run a cluster of three nodes on this machine
	@bin/chronik dev --nodes 3 --data chronik-dev

build: ## build bin/chronik, a static binary
	@mkdir -p bin
	@test -e '$(BINARY)' || echo 'The first build downloads and compiles all libraries, which takes about 4 minutes on two slow cores.'
	$(FAST_GO) build -trimpath -buildvcs=false -ldflags '$(LDFLAGS)' -o '$(BINARY)' ./cmd/chronik

install: ## install the binary, manual, licences, completions and systemd unit below DESTDIR and PREFIX (/usr/local)
	@if command -v $(GO) >/dev/null; then $(MAKE) --no-print-directory build; else test -x bin/chronik; fi # go may be missing in the PATH of sudo
	@PREFIX='$(PREFIX)' DESTDIR='$(DESTDIR)' scripts/install.sh

package: build ## create a .tar.gz, a .deb and an .rpm for this machine's architecture in dist/
	@GO='$(GO)' scripts/package.sh

image: ## write the container image and the one for tests to dist/, for ARCHITECTURES (amd64 arm64), without Docker
	@GO='$(GO)' TEST_IMAGE='$(TEST_IMAGE)' scripts/image.sh dist/chronik-image.tar $(ARCHITECTURES)

include test/suites.mk

test: ## test storage, replication, the coordinators, Kafka's API, three real nodes and each feature; needs only Go

one: ## test the packages PKG with the cache of the build; RUN=TestName selects tests, FLAGS has other flags of go test
	@test -n '$(PKG)' || { echo 'Name a package, as in: make one PKG=./internal/storage/log RUN=TestName' >&2; exit 2; }
	@$(GO_TEST) $(TAGS) $(PKG) $(if $(RUN),-run '$(value RUN)') $(FLAGS)

cover: ## print the coverage of each wing of internal/ by all tests that need only Go; the profile is .run/cover.out
	@mkdir -p .run
	@$(GO_TEST) -tags synctests -short -json -timeout 30m -coverpkg=./internal/... -coverprofile=.run/cover.out $(UNITS) ./internal/testing/matrix $(REPORT)
	@scripts/cover.sh .run/cover.out

check: ## run gofmt, vet, staticcheck, the linters of scripts, and the race detector (needs gcc)
	@$(call suites,$(CHECKS),$(STAGES))

vulncheck: build ## look for known vulnerabilities in bin/chronik (needs the network, or VULNDB)
	@GO='$(GO)' scripts/vulncheck.sh '$(BINARY)'

integration: ## test real clients, clusters, upgrades, power cuts, stores and packages; SUITE=list names the suites
	@$(call suites,$(or $(SUITE),$(INTEGRATION)),$(STAGES) scheduled)

soak: export LONG = 1
soak: ## run the long form of a SUITE, or chaos, mutations, fuzzing and others; SUITE=list names all
	@$(call suites,$(SUITE),$(STAGES) scheduled soak)

ci: # for .ci/run
	@$(call suites,$(or $(SUITE),quick $(filter-out slow,$(INTEGRATION))),$(STAGES) scheduled)

lab: ## build bin/chronik-lab, which adds the developers' measurements to `chronik bench`
	$(FAST_GO) build -ldflags '$(LDFLAGS)' -o bin/chronik-lab ./test/bench

bench: build lab ## measure latency, throughput and disk writes, with one node and with three; QUICK=1 ends in five minutes
	scripts/bench.sh $(if $(QUICK),--quick)

proto: ## regenerate internal/cluster/metadata/*.pb.go (needs protoc)
	$(GO) generate ./internal/cluster/metadata

docs: ## regenerate generated pages in docs/, the OpenAPI document and THIRD_PARTY_NOTICES
	$(GO) test -tags synctests ./internal/node/http/nodes ./internal/node/observe/metrics \
		-run 'TestOpenAPI|TestRouteTable|TestMetricsPage' -update
	$(GO) test -tags synctests ./internal/node/observe/health -run TestProblemTable -update # the same page as the routes
	$(GO) test -tags synctests ./internal/cli -run TestGeneratedDocs -update
	$(GO) test ./internal/base/compat -run TestPage -update
	$(GO) test -tags synctests ./internal/testing/lifecycle -run TestPage -update
	$(GO) test ./test/oracle -run TestDocs -update
	$(GO) test -tags integration ./test/release -run TestNotices -update

clean: ## remove bin and dist
	rm -rf bin dist
