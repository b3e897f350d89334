# ha-sidecar: `make help` lists the targets.
SHELL := /bin/bash
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
BIN := bin
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
LDFLAGS := -s -w -X github.com/ha-sidecar/ha-sidecar/internal/base/version.version=$(VERSION)
PROGRAMS := ha-sidecar kubectl-ha_sidecar simdriver virtualnode
GO := go
GOSRC := $(wildcard $(shell git ls-files --cached --others --exclude-standard '*.go' ':!*_test.go' go.mod go.sum 2>/dev/null))

# With micromamba, Kubernetes and Helm come ready-made from conda-forge. MICROMAMBA= builds them instead.
export MICROMAMBA ?= $(shell command -v micromamba)
# The version that is built from source. Its volume health API is in no ready-made version.
NEWEST_K8S := $(shell awk '$$1 == "k8s.io/kubernetes" {print substr($$2, 2)}' localcluster/go.mod)
# The release before it, which is not ready-made either. K8S=1.37 builds it.
export PREVIOUS_K8S := 1.37.4
K8S ?= $(if $(MICROMAMBA),1.34.3,$(NEWEST_K8S))
CONDA_HELM := 4.2.0
HELM3 := 3.19.0
ACTIONLINT := 1.7.12
GOVULNCHECK := v1.11.0
SYFT := 1.44.0
COSIGN := 3.0.4
MOTO := 5.1.22

# Check the prerequisites of targets that mount or need a C compiler before the long build.
CHECKED := demo recording test unit compat images \
	$(addprefix suite-,smoke before-merge integration e2e lifecycle faults outage failures real cgroup-v2 chaos conformance versions ceph ceph-kernel iscsi kernel) \
	$(addprefix bench-,three-machines power cnpg failover rack ordinary monitor)
GOALS := $(patsubst suite,suite-$(NAME),$(patsubst bench,bench-$(NAME),$(MAKECMDGOALS)))
CHECKED_GOAL := $(firstword $(filter $(CHECKED),$(GOALS)))
ifneq ($(CHECKED_GOAL),)
MISSING := $(shell GO=$(GO) MICROMAMBA='$(MICROMAMBA)' RACE='$(RACE)' ./hack/needs.sh $(CHECKED_GOAL) $(SCENARIO))
ifneq ($(MISSING),)
$(error $(MISSING))
endif
endif

define HELP
Try it
  make demo          Show a failover on a real control plane, 2 min (Linux); KEEP=1 leaves it up
  make test          Run the unit tests, the chart, the docs and one failover; RACE=1 K8S=1.31

Build
  make build         Put ha-sidecar, its kubectl plugin and a local Kubernetes into bin/; K8S=1.31
  make plugin        Install kubectl ha-sidecar where go install would, or into BINDIR=/usr/local/bin
  make image         Build the image with docker, podman or buildah; IMAGE=name:tag PUSH=1
  make image-agents  The same with Debian's fence agents, for the power fence
  make dist          Build a release into bin/dist, and publish nothing; VERSION=v1.2.3
  make clean         Remove what make has built

Change it (see CONTRIBUTING.md)
  make unit          Run only the unit tests; PKGS=./pkg/attach TESTFLAGS="-run TestX" RACE=1
  make lint          Lint the code and the workflows, and check formatting and generated files
  make generate      Renew the manifests and the references of flags, reasons and drivers
  make recording     Run the demo, and renew docs/demo.svg if it passes

Long runs
  make suite         List the long test suites; NAME=smoke runs one
  make bench         List the benchmarks; NAME=attach runs one
  make guards        Remove each safety check and see its test fail, 1 h (root); SINCE=main
  make histories     Play 1,000 random histories of each property; HISTORIES=100 FIRST=7 PROPERTIES=TestX
  make compat        Upgrade from the release, roll back, and compare the API, 35 min (root)
endef

.PHONY: help
help:
	@: $(info $(HELP))

# --- Build

.PHONY: build
build: $(addprefix $(BIN)/,$(PROGRAMS)) $(BIN)/localcluster kubernetes

.PHONY: plugin
plugin: $(BIN)/kubectl-ha_sidecar
	@GO=$(GO) ./hack/plugin.sh $< $(if $(BINDIR),"$(BINDIR)")

# Both point bin/kubernetes, which localcluster runs, at one version.
.PHONY: kubernetes newest-kubernetes
kubernetes:
	@GO=$(GO) ./hack/kubernetes.sh '$(K8S)' $(NEWEST_K8S)

newest-kubernetes:
	@GO=$(GO) ./hack/kubernetes.sh $(NEWEST_K8S) $(NEWEST_K8S)

$(addprefix $(BIN)/,$(PROGRAMS)): $(BIN)/%: $(GOSRC)
	@CGO_ENABLED=0 GO=$(GO) ./hack/build.sh $@ -ldflags '$(LDFLAGS)' -o $@ ./cmd/$*

TEST_PROGRAMS := ./test/demo ./test/demo/record ./test/kit/writer ./test/kit/mkimage ./test/suites/kernel
$(addprefix $(BIN)/,$(notdir $(TEST_PROGRAMS))): $(BIN)/%: $(GOSRC)
	@CGO_ENABLED=0 GO=$(GO) ./hack/build.sh $@ -o $@ $(filter %/$*,$(TEST_PROGRAMS))

$(addprefix $(BIN)/bench,attach cache failover ordinary provision resize scale): $(BIN)/bench%: $(GOSRC)
	@cd test/bench && CGO_ENABLED=0 GO=$(GO) ../../hack/build.sh $@ -o ../../$@ ./$*

# Each upstream program is a tool of the module that pins its release.
peer = cd $(<D) && CGO_ENABLED=0 GO=$(GO) ../../../../hack/build.sh $@ -o ../../../../$@ $$($(GO) list tool | grep '/$(@F)$$')

$(addprefix $(BIN)/csi-,attacher provisioner resizer snapshotter): $(BIN)/csi-%: test/bench/peers/%/go.mod test/bench/peers/%/go.sum
	@$(peer)

$(BIN)/snapshot-controller: test/bench/peers/snapshotter/go.mod test/bench/peers/snapshotter/go.sum
	@$(peer)

ADDONS := $(BIN)/csi-addons-manager $(BIN)/csi-addons-sidecar
$(ADDONS): $(addprefix test/bench/peers/csi-addons/,go.mod go.sum main.go)
	@cd $(<D) && CGO_ENABLED=0 GO=$(GO) ../../../../hack/build.sh $@ -o ../../../../$@ $(if $(filter %-manager,$@),tool,.)

$(BIN)/flux-apply: $(addprefix test/bench/peers/flux/,go.mod go.sum main.go)
	@cd $(<D) && CGO_ENABLED=0 GO=$(GO) ../../../../hack/build.sh $@ -o ../../../../$@ .

$(BIN)/localcluster: $(filter localcluster/%,$(GOSRC)) localcluster/go.mod
	@cd localcluster && CGO_ENABLED=0 GO=$(GO) ../hack/build.sh $@ -ldflags '-s -w' -o ../$@ .

$(BIN)/mockdriver: localcluster/mockdriver/main.go localcluster/go.mod
	@cd localcluster && CGO_ENABLED=0 GO=$(GO) ../hack/build.sh $@ -ldflags '-s -w' -o ../$@ ./mockdriver

$(BIN)/ha-sidecar-agent: $(filter agents/% internal/fence/agentspec/%,$(GOSRC)) agents/go.mod agents/go.sum
	@cd agents && CGO_ENABLED=0 GO=$(GO) ../hack/build.sh $@ -ldflags '-s -w' -o ../$@ ./cmd/ha-sidecar-agent

$(BIN)/apidiff: tools/go.mod tools/apidiff/main.go
	@cd tools && CGO_ENABLED=0 GO=$(GO) ../hack/build.sh $@ -o ../$@ ./apidiff

RELEASED := $(foreach commit,$(file <test/suites/compat/formats) $(file <test/suites/compat/released),$(BIN)/released/$(commit)/ha-sidecar)
$(RELEASED): $(BIN)/released/%/ha-sidecar: hack/released.sh
	@GO=$(GO) ./hack/released.sh $*

$(BIN)/stepped/ha-sidecar: $(GOSRC) hack/stepped.sh
	@GO=$(GO) ./hack/stepped.sh $@

# conda PACKAGE=VERSION installs the target from conda-forge.
conda = ./hack/conda.sh $(BIN)/conda/$(@F) $(1) && ln -sf conda/$(@F)/bin/$(@F) $@

ifneq ($(MICROMAMBA),)
$(BIN)/helm:
	@$(call conda,kubernetes-helm=$(CONDA_HELM))

$(BIN)/helm3:
	@./hack/conda.sh $(BIN)/conda/helm3 kubernetes-helm=$(HELM3) && ln -sf conda/helm3/bin/helm $@

$(BIN)/actionlint:
	@$(call conda,actionlint=$(ACTIONLINT))

$(BIN)/syft:
	@$(call conda,syft=$(SYFT))

$(BIN)/moto_server:
	@$(call conda,moto=$(MOTO))

$(BIN)/cosign:
	@$(call conda,cosign=$(COSIGN))
else
$(BIN)/cosign:
	@program=$$(command -v cosign) || { echo "signing needs cosign $(COSIGN) or micromamba on the PATH"; exit 1; }; mkdir -p $(BIN) && ln -sf "$$program" $@

$(BIN)/moto_server:
	@program=$$(command -v moto_server) || { echo "the agents' tests need moto_server $(MOTO) or micromamba on the PATH"; exit 1; }; mkdir -p $(BIN) && ln -sf "$$program" $@

$(BIN)/helm3:
	CGO_ENABLED=0 GOBIN=$(CURDIR)/$@.build $(GO) install helm.sh/helm/v3/cmd/helm@v$(HELM3)
	@mv $@.build/helm $@ && rmdir $@.build

$(BIN)/actionlint:
	CGO_ENABLED=0 GOBIN=$(CURDIR)/$(BIN) $(GO) install github.com/rhysd/actionlint/cmd/actionlint@v$(ACTIONLINT)

$(BIN)/syft:
	@program=$$(command -v syft) || { echo "the SBOMs need syft or micromamba on the PATH"; exit 1; }; mkdir -p $(BIN) && ln -sf "$$program" $@
endif

# Debian's package is only unpacked, so that no server starts. conda-forge's has no promtool.
$(BIN)/promtool $(BIN)/prometheus:
	@mkdir -p $(BIN) && rm -rf $@.debian
	@if program=$$(command -v $(@F)); then ln -sf "$$program" $@; else \
		./hack/debian.sh $@.debian prometheus && mv $@.debian/usr/bin/$(@F) $@ && rm -rf $@.debian; fi

$(if $(MICROMAMBA),,$(BIN)/helm) $(BIN)/golangci-lint $(BIN)/gotestsum: tools/go.mod tools/go.sum
	@cd tools && CGO_ENABLED=0 GO=$(GO) ../hack/build.sh $@ -o ../$@ $$(awk '$$1 ~ "/$(@F)$$" {print $$1; exit}' go.mod)

.PHONY: clean
clean:
	rm -rf $(BIN) demo-out bench-out

# --- Demo

RIG_PROGRAMS := $(addprefix $(BIN)/,$(PROGRAMS) localcluster helm writer)
RIG := $(RIG_PROGRAMS) newest-kubernetes
UPSTREAM := $(BIN)/csi-attacher $(BIN)/csi-provisioner
RESIZE_UPSTREAM := $(BIN)/csi-resizer $(BIN)/csi-snapshotter $(BIN)/snapshot-controller
# docs/development/demo.md lists each SCENARIO.
.PHONY: demo
demo: kubernetes $(RIG_PROGRAMS) $(BIN)/demo $(if $(filter any-driver,$(SCENARIO)),$(UPSTREAM) fence-agents)
	@$(BIN)/demo $(if $(KEEP),--keep) $(if $(SCENARIO),--scenario=$(SCENARIO))

.PHONY: recording
recording: kubernetes $(RIG_PROGRAMS) $(BIN)/demo $(BIN)/record
	@set -o pipefail; $(BIN)/demo | $(BIN)/record > $(BIN)/demo.svg
	@mv $(BIN)/demo.svg docs/demo.svg

# --- Test

PKGS ?= ./...
TESTFLAGS ?=
# Property tests draw the same cases in every run. RAPID_SEED=0 draws new ones.
export RAPID_SEED ?= 1
# Tests that need root, a cluster or a program in bin/ have this build tag.
TAG := -tags=integration
# These suites start control planes. The programs under test are built without the race detector, so the suites are too.
SUITES := e2e attach provision resize dropin binary compat massfailure killpoints nodemonitor chart mockdriver lifecycle virtualnode
# A test with a control plane needs about one core.
CORES := $(shell getconf _NPROCESSORS_ONLN)
ONE_PER_CORE := -p 1 -parallel $(CORES)
# report NAME FORMAT runs go test, and keeps the results for .ci/run.
report = $(CURDIR)/$(BIN)/gotestsum --format $(2) --jsonfile $(CURDIR)/$(BIN)/$(1).json --
# named FILE... is the pattern for the tests in those files, and listed FILE... are the arguments of go test that run them.
named = "^($$(awk '/^\./ {print $$2}' $(1) | paste -sd '|' -))$$"
listed = -vet=off -count=1 $(ONE_PER_CORE) -timeout 2h -run $(call named,$(1)) $$(awk '/^\./ {print $$1}' $(1) | sort -u)
# tagged FOLDER is the pattern for those tests of a package that make unit does not run.
tagged = "^($$(grep -l '^//go:build integration' $(1)/*_test.go | xargs sed -n 's/^func \(Test[A-Za-z0-9_]*\).*/\1/p' | paste -sd '|' -))$$"

# model NAME SELECTION FLAGS runs tests of the model on all cores. SELECTION is -run or -skip, with a pattern.
# TESTFLAGS may select other tests or write a profile, so it gets a single process.
model = $(if $(TESTFLAGS),$(model_in_one_process),GO=$(GO) ./hack/model.sh $(1) $(2) $(3) $(MODEL_FLAGS))
model_in_one_process = $(call report,$(1),pkgname-and-test-fails) $(3) $(MODEL_FLAGS) ./test/suites/model $(2) $(TESTFLAGS)
MODEL_FLAGS := -vet=off -timeout 4h

# The temporary folder of macOS has too long a path for unix sockets.
ifeq ($(shell uname -s),Darwin)
export TMPDIR := /tmp
endif

# make test builds nothing for the tests that this machine cannot run.
LEFT_OUT := $(if $(filter test chart-and-docs,$(MAKECMDGOALS)),$(shell GO=$(GO) ./hack/left-out.sh tests))
TEST_NEEDS := $(addprefix $(BIN)/,ha-sidecar helm gotestsum) \
	$(if $(filter TestDemoMovesAPodWithoutMounts,$(LEFT_OUT)),,kubernetes $(RIG_PROGRAMS)) \
	$(if $(filter TestAlertsFireInTheirScenariosAlone,$(LEFT_OUT)),,$(BIN)/promtool)
# The model takes the CPU that the other tests leave idle. The make 3.81 of macOS has no --output-sync.
SIDE_BY_SIDE := -j2 $(if $(filter output-sync,$(.FEATURES)),--output-sync=target)
# .ci/run leaves out model-quick, which it runs together with the rest of the model.
WITHOUT :=
TEST_PARTS := $(filter-out $(WITHOUT),chart-and-docs model-quick unit chart)
.PHONY: test
test: $(TEST_NEEDS)
	@$(MAKE) --no-print-directory --keep-going $(if $(RACE),,$(SIDE_BY_SIDE)) $(TEST_NEEDS:%=-o %) OWN_TARGET='model|docs' $(TEST_PARTS); \
		code=$$?; GO=$(GO) ./hack/left-out.sh report; exit $$code

.PHONY: chart-and-docs
chart-and-docs: $(TEST_NEEDS)
	CGO_ENABLED=0 $(call report,installed,pkgname-and-test-fails) $(TAG) -vet=off -count=1 -timeout 2h -skip $(call named,test/smoke.txt)$(if $(LEFT_OUT),"|^($$(echo $(LEFT_OUT) | tr ' ' '|'))$$") ./test/suites/chart ./test/suites/docs ./test/demo

# The node monitor is tested on real filesystems.
.PHONY: mkfs
mkfs:
	@type mkfs.ext4 mkfs.xfs >/dev/null 2>&1 || { apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq e2fsprogs xfsprogs; }

# The power fence is tested with the real fence_redfish. The package has no service.
.PHONY: fence-agents
fence-agents:
	@[ -x /usr/sbin/fence_redfish ] || { apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends fence-agents; }

.PHONY: race
race:
	@GO=$(GO) ./hack/build.sh "ha-sidecar for the race detector" -race ./cmd/ha-sidecar/app

# OWN_TARGET are the suites that another target runs. UNITS are the other packages with tests for this system.
OWN_TARGET := model
UNITS = $$($(GO) list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./... | grep -Ev '/test/suites/($(OWN_TARGET))$$$(patsubst %,|%$$,$(shell ./hack/left-out.sh packages))')
.PHONY: unit
unit: $(BIN)/gotestsum $(if $(RACE),race)
	$(if $(RACE),,CGO_ENABLED=0) $(call report,unit,pkgname-and-test-fails) $(if $(RACE),-race) -vet=off -timeout 2h $(TESTFLAGS) $(if $(filter ./...,$(PKGS)),$(UNITS),$(PKGS))

.PHONY: model-quick
model-quick: $(BIN)/gotestsum
	CGO_ENABLED=0 $(call model,$@,-skip $(call named,test/suites/model/slow.txt))

# --- Long runs

include hack/real.mk
include hack/conformance.mk
include hack/storage.mk
include hack/suites.mk
include hack/bench.mk

# NAME selects one of these rules. Without a name, or with a wrong one, make prints the rules' descriptions.
SUITE_RULES := $(shell grep -o '^suite-[a-z0-9-]*' hack/suites.mk)
BENCH_RULES := $(shell grep -o '^bench-[a-z0-9-]*' hack/bench.mk)
.PHONY: suite bench $(SUITE_RULES) $(BENCH_RULES)

ifeq ($(filter $(SUITE_RULES),suite-$(NAME)),suite-$(NAME))
suite: suite-$(NAME)
else
suite:
	@grep '^##' hack/suites.mk | cut -c4-
	@[ -z '$(NAME)' ] || { printf '\nThere is no suite "%s": choose one of the names above.\n' '$(NAME)' >&2; exit 1; }
endif

ifeq ($(filter $(BENCH_RULES),bench-$(NAME)),bench-$(NAME))
bench: bench-$(NAME)
else
bench:
	@grep '^##' hack/bench.mk | cut -c4-
	@[ -z '$(NAME)' ] || { printf '\nThere is no benchmark "%s": choose one of the names above.\n' '$(NAME)' >&2; exit 1; }
endif

.PHONY: compat
compat: $(RIG) $(UPSTREAM) $(ADDONS) $(BIN)/csi-resizer $(BIN)/snapshot-controller $(RELEASED) $(BIN)/apidiff fence-agents
	CGO_ENABLED=0 $(GO) test $(TAG) -v -count=1 $(ONE_PER_CORE) -timeout 3h ./test/suites/compat -all

.PHONY: guards
guards: mkfs
	./test/guards/run.sh $(if $(SINCE),--changed $(SINCE))

FIRST ?= 1
HISTORIES ?= 1000
PROPERTIES ?= TestRandomFaults TestMoreProtectionLosesNoRescue TestUntidyHistories TestNeverWorseThanKubernetesAlone TestOrdinaryDaysCostNothing TestSecondFailures TestOnCall TestPagerOutlastsItsLeaders TestRandomPlacements TestCarelessUsers TestObedientUserIsNeverWorseOff

.PHONY: $(BIN)/model.test
$(BIN)/model.test:
	CGO_ENABLED=0 $(GO) test -vet=off -c -o $@ ./test/suites/model

# TWICE=1 plays each seed twice, and compares the verdicts and the totals.
.PHONY: histories
histories: $(BIN)/model.test
	@./hack/histories.sh $(if $(TWICE),twice,once) $< $(FIRST) $(HISTORIES) $(PROPERTIES)

# --- Lint and generate

.PHONY: lint
lint: $(BIN)/golangci-lint $(BIN)/actionlint
	$(BIN)/actionlint
	CGO_ENABLED=0 $(BIN)/golangci-lint run --allow-parallel-runners ./...
	cd agents && CGO_ENABLED=0 ../$(BIN)/golangci-lint run --allow-parallel-runners ./...
	cd localcluster && CGO_ENABLED=0 ../$(BIN)/golangci-lint run --allow-parallel-runners . ./internal/... ./mockdriver
	cd test/bench && CGO_ENABLED=0 ../../$(BIN)/golangci-lint run --allow-parallel-runners ./...
	cd tools && CGO_ENABLED=0 ../$(BIN)/golangci-lint run --allow-parallel-runners ./...
	GO=$(GO) ./test/guards/run.sh --check
	./hack/verify.sh

$(BIN)/govulncheck:
	CGO_ENABLED=0 GOBIN=$(CURDIR)/$(BIN) $(GO) install golang.org/x/vuln/cmd/govulncheck@$(GOVULNCHECK)

# make test and the suite before-merge lint the chart, and check that the rendered manifests are current.
.PHONY: chart
chart: $(BIN)/helm
	$(BIN)/helm lint --strict deploy/kubernetes/ha-sidecar --values deploy/kubernetes/example-values.yaml
	$(BIN)/helm lint --strict deploy/kubernetes/ha-sidecar --values deploy/kubernetes/example-node-values.yaml
	$(BIN)/helm lint --strict deploy/kubernetes/ha-sidecar --values deploy/kubernetes/example-cluster-values.yaml
	@./hack/render.sh example-cluster-values.yaml ha-sidecar | diff -u deploy/kubernetes/ha-sidecar-cluster.yaml - || { echo "deploy/kubernetes/ha-sidecar-cluster.yaml is stale: run make generate"; exit 1; }
	@./hack/render.sh | diff -u deploy/kubernetes/ha-sidecar.yaml - || { echo "deploy/kubernetes/ha-sidecar.yaml is stale: run make generate"; exit 1; }
	@./hack/render.sh example-node-values.yaml | diff -u deploy/kubernetes/ha-sidecar-node.yaml - || { echo "deploy/kubernetes/ha-sidecar-node.yaml is stale: run make generate"; exit 1; }

.PHONY: generate
generate: $(BIN)/helm $(BIN)/ha-sidecar
	./hack/defaults.sh deploy/kubernetes/ha-sidecar
	./hack/render.sh > deploy/kubernetes/ha-sidecar.yaml
	./hack/render.sh example-node-values.yaml > deploy/kubernetes/ha-sidecar-node.yaml
	./hack/render.sh example-cluster-values.yaml ha-sidecar > deploy/kubernetes/ha-sidecar-cluster.yaml
	./hack/flags.sh > docs/reference/flags.md
	CGO_ENABLED=0 $(GO) test ./internal/moving/move ./internal/base/catalog -rewrite
	CGO_ENABLED=0 $(GO) test ./internal/cli/inject -run TestChartHasTheSameTablesOfFlags -rewrite
	./hack/snapshot-crds.sh test/kit/rig/crds

# --- Release

# hack/image.sh describes the variables of both images.
.PHONY: image
image:
	@GO=$(GO) VERSION='$(VERSION)' IMAGE='$(or $(IMAGE),localhost/ha-sidecar:dev)' ./hack/image.sh ha-sidecar

.PHONY: image-agents
image-agents:
	@GO=$(GO) VERSION='$(VERSION)' IMAGE='$(or $(IMAGE),localhost/ha-sidecar-agents:dev)' ./hack/image.sh agents

.PHONY: dist
dist: $(BIN)/helm $(BIN)/syft
	@rm -rf $(BIN)/dist
	@GO=$(GO) VERSION='$(VERSION)' ./hack/release.sh chart manifests plugin image agents checksums

# Debian's package is only unpacked, so that no server starts.
$(BIN)/docker-registry:
	@mkdir -p $(BIN) && rm -rf $@.debian
	@./hack/debian.sh $@.debian docker-registry && mv $@.debian/usr/bin/docker-registry $@ && rm -rf $@.debian
