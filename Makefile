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
K8S ?= $(if $(MICROMAMBA),1.34.3,$(NEWEST_K8S))
CONDA_HELM := 4.2.0
HELM3 := 3.19.0
ACTIONLINT := 1.7.12
GOVULNCHECK := v1.11.0
SYFT := 1.44.0
COSIGN := 3.0.4
MOTO := 5.1.22

# Check the prerequisites of targets that mount or need a C compiler before the long build.
CHECKED_GOAL := $(firstword $(filter demo recording test test-all unit smoke integration e2e faults compat outage alerts failures bench-failover bench-ordinary bench-monitor demo-real test-real test-lifecycle test-chaos bench-power bench-three-machines bench-cnpg bench-rack conformance test-versions images test-kernel test-storage test-ceph test-ceph-kernel test-iscsi,$(MAKECMDGOALS)))
ifneq ($(CHECKED_GOAL),)
MISSING := $(shell GO=$(GO) MICROMAMBA='$(MICROMAMBA)' RACE='$(RACE)' ./hack/needs.sh $(CHECKED_GOAL) $(SCENARIO))
ifneq ($(MISSING),)
$(error $(MISSING))
endif
endif

.PHONY: help
help: ## Show this list
	@awk -F ':.*## ' '/^##@ / {printf "\n%s\n", substr($$0, 5)} /^[a-zA-Z0-9_-]+:.*## / {printf "  make %-17s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

##@ Build
.PHONY: build
build: $(addprefix $(BIN)/,$(PROGRAMS)) $(BIN)/localcluster kubernetes ## Put ha-sidecar, its kubectl plugin, simdriver, virtualnode, localcluster and Kubernetes into bin/; K8S=1.31 picks the version

.PHONY: plugin
plugin: $(BIN)/kubectl-ha_sidecar ## Install kubectl ha-sidecar and its completion where go install would, or into BINDIR=/usr/local/bin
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
clean: ## Remove build output
	rm -rf $(BIN) demo-out bench-out

##@ Demo
RIG_PROGRAMS := $(addprefix $(BIN)/,$(PROGRAMS) localcluster helm writer)
RIG := $(RIG_PROGRAMS) newest-kubernetes
UPSTREAM := $(BIN)/csi-attacher $(BIN)/csi-provisioner
RESIZE_UPSTREAM := $(BIN)/csi-resizer $(BIN)/csi-snapshotter $(BIN)/snapshot-controller
.PHONY: demo
demo: kubernetes $(RIG_PROGRAMS) $(BIN)/demo $(if $(filter any-driver,$(SCENARIO)),$(UPSTREAM) fence-agents) ## Show a failover on a real control plane, 2 min (Linux); KEEP=1 leaves it up; docs/development/demo.md lists each SCENARIO=
	@$(BIN)/demo $(if $(KEEP),--keep) $(if $(SCENARIO),--scenario=$(SCENARIO))

.PHONY: recording
recording: kubernetes $(RIG_PROGRAMS) $(BIN)/demo $(BIN)/record ## Run the demo, and renew docs/demo.svg if it passes (Linux)
	@set -o pipefail; $(BIN)/demo | $(BIN)/record > $(BIN)/demo.svg
	@mv $(BIN)/demo.svg docs/demo.svg

##@ Test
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
listed = -vet=off -count=1 $(ONE_PER_CORE) -timeout 30m -run $(call named,$(1)) $$(awk '/^\./ {print $$1}' $(1) | sort -u)

# The temporary folder of macOS has too long a path for unix sockets.
ifeq ($(shell uname -s),Darwin)
export TMPDIR := /tmp
endif

# make test builds nothing for the tests that this machine cannot run.
LEFT_OUT := $(if $(filter test chart-and-docs,$(MAKECMDGOALS)),$(shell GO=$(GO) ./hack/left-out.sh tests))
TEST_NEEDS := $(addprefix $(BIN)/,ha-sidecar helm gotestsum) \
	$(if $(filter TestDemoMovesAPodWithoutMounts,$(LEFT_OUT)),,kubernetes $(RIG_PROGRAMS)) \
	$(if $(filter TestAlertsFireInTheirScenariosAlone,$(LEFT_OUT)),,$(BIN)/promtool)
# The model uses one core, so the other tests run meanwhile. The make 3.81 of macOS has no --output-sync.
SIDE_BY_SIDE := -j2 $(if $(filter output-sync,$(.FEATURES)),--output-sync=target)
.PHONY: test
test: $(TEST_NEEDS) ## Unit tests, most of the model, chart, docs, and the demo's failover; RACE=1 with the race detector; K8S=1.31 picks the version
	@$(MAKE) --no-print-directory --keep-going $(if $(RACE),,$(SIDE_BY_SIDE)) $(TEST_NEEDS:%=-o %) OWN_TARGET='model|docs' chart-and-docs model-quick unit chart; \
		code=$$?; GO=$(GO) ./hack/left-out.sh report; exit $$code

.PHONY: chart-and-docs
chart-and-docs: $(TEST_NEEDS)
	CGO_ENABLED=0 $(call report,installed,pkgname-and-test-fails) $(TAG) -vet=off -count=1 -skip $(call named,test/smoke.txt)$(if $(LEFT_OUT),"|^($$(echo $(LEFT_OUT) | tr ' ' '|'))$$") ./test/suites/chart ./test/suites/docs ./test/demo

.PHONY: test-all
test-all: integration chart e2e test-agents test-localcluster test-bench guards-sample ## The tests that need no real kubelet or kernel, on the newest Kubernetes (root, /dev/fuse, a C compiler)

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
unit: $(BIN)/gotestsum $(if $(RACE),race) ## Unit tests; RACE=1 with the race detector (a C compiler); PKGS=./pkg/x TESTFLAGS="-run TestX"
	$(if $(RACE),,CGO_ENABLED=0) $(call report,unit,pkgname-and-test-fails) $(if $(RACE),-race) -vet=off -timeout 30m $(TESTFLAGS) $(if $(filter ./...,$(PKGS)),$(UNITS),$(PKGS))

.PHONY: model model-quick model-slow
model: ## The whole program against a model of a cluster, in virtual time; TESTFLAGS="-run TestX"
model-slow: ## The model's slowest tests, which make test does not run
model-quick: MODEL_PART = -skip $(call named,test/suites/model/slow.txt)
model-slow: MODEL_PART = -run $(call named,test/suites/model/slow.txt)
model model-quick model-slow: $(BIN)/gotestsum
	CGO_ENABLED=0 $(call report,$@,pkgname-and-test-fails) -vet=off -timeout 30m ./test/suites/model $(MODEL_PART) $(TESTFLAGS)

.PHONY: model-race
model-race: $(BIN)/gotestsum race ## A part of the model, including the power fence, with the race detector (a C compiler)
	$(call report,$@,pkgname-and-test-fails) -race -vet=off -timeout 30m ./test/suites/model -run $(call named,test/suites/model/race.txt) $(TESTFLAGS)

# tagged FOLDER is the pattern for those tests of a package that make unit does not run.
tagged = "^($$(grep -l '^//go:build integration' $(1)/*_test.go | xargs sed -n 's/^func \(Test[A-Za-z0-9_]*\).*/\1/p' | paste -sd '|' -))$$"
.PHONY: smoke
smoke: kubernetes $(RIG_PROGRAMS) $(BIN)/mockdriver $(UPSTREAM) $(BIN)/gotestsum mkfs fence-agents ## The main flows in test/smoke.txt on a real control plane, and the node monitor on real filesystems; K8S=1.31 picks the version (root, /dev/fuse)
	CGO_ENABLED=0 $(call report,smoke,testname) $(TAG) $(call listed,test/smoke.txt)
	CGO_ENABLED=0 $(call report,filesystems,pkgname-and-test-fails) $(TAG) -vet=off -count=1 -run $(call tagged,internal/controller/nodemonitor) ./internal/controller/nodemonitor

.PHONY: integration
integration: $(RIG) $(BIN)/gotestsum race mkfs ## Unit tests, and the packages' tests that need root, including csi-sanity, with the race detector (root, /dev/fuse, a C compiler)
	$(call report,integration,pkgname-and-test-fails) $(TAG) -race -vet=off -timeout 2h $(TESTFLAGS) $$($(GO) list $(TAG) $(PKGS) | grep -v $(SUITES:%=-e '/test/suites/%$$'))

.PHONY: e2e
e2e: $(RIG) $(BIN)/helm3 $(BIN)/mockdriver $(ADDONS) $(UPSTREAM) $(RESIZE_UPSTREAM) $(RELEASED) $(BIN)/apidiff $(BIN)/promtool $(BIN)/prometheus $(BIN)/gotestsum mkfs fence-agents ## The suites on a real control plane; PKGS=./test/suites/e2e TESTFLAGS="-run TestX" (root, /dev/fuse)
	CGO_ENABLED=0 $(call report,e2e,testname) $(TAG) -vet=off -count=1 $(ONE_PER_CORE) -timeout 3h $(TESTFLAGS) $(if $(filter ./...,$(PKGS)),$(SUITES:%=./test/suites/%),$(PKGS))

.PHONY: test-agents
test-agents: $(BIN)/ha-sidecar-agent $(BIN)/moto_server $(BIN)/gotestsum ## The built-in fence agents against simulators, in a network namespace without a route out (Linux, root, micromamba or moto_server)
	cd agents && CGO_ENABLED=0 $(call report,agents,pkgname-and-test-fails) $(TAG) -vet=off -count=1 -parallel 8 -timeout 30m $(TESTFLAGS) ./...

.PHONY: test-localcluster
test-localcluster: $(BIN)/gotestsum ## Tests of localcluster
	cd localcluster && CGO_ENABLED=0 $(call report,localcluster,pkgname) $(TESTFLAGS) ./internal/...

.PHONY: test-bench
test-bench: $(RIG) $(BIN)/gotestsum ## Tests of test/bench: our caches against Kubernetes' own, and the benches themselves
	cd test/bench && CGO_ENABLED=0 $(call report,bench,pkgname) -vet=off $(TESTFLAGS) ./...

##@ Long tests of safety and upgrades
.PHONY: compat-api
compat-api: $(BIN)/apidiff $(BIN)/gotestsum ## Compare the exported API with that of each release (the git history)
	CGO_ENABLED=0 GOGC=400 $(call report,$@,pkgname-and-test-fails) $(TAG) -vet=off -count=1 -timeout 30m -run '^TestExportedAPIStays$$' ./test/suites/compat

.PHONY: compat
compat: $(RIG) $(UPSTREAM) $(ADDONS) $(BIN)/csi-resizer $(BIN)/snapshot-controller $(RELEASED) $(BIN)/apidiff fence-agents ## Upgrade from each release under load, roll back, compare API, flags and chart, and open what older commits have stored (root, /dev/fuse)
	CGO_ENABLED=0 $(GO) test $(TAG) -v -count=1 $(ONE_PER_CORE) -timeout 2h ./test/suites/compat -all

.PHONY: test-lifecycle
test-lifecycle: kubernetes $(RIG_PROGRAMS) $(BIN)/helm3 $(UPSTREAM) $(BIN)/csi-resizer mkfs ## A year of upgrades and mistakes in a driver with the injected sidecar, with Helm 3 and 4; CASES=helm4/statefulset runs a part (root, /dev/fuse, loop devices)
	CGO_ENABLED=0 $(GO) test $(TAG) -v -vet=off -count=1 -parallel 2 -timeout 2h -run 'TestAYearInADriversLife/$(CASES)' $(TESTFLAGS) ./test/suites/lifecycle

.PHONY: guards
guards: mkfs ## Remove each safety guard and check that its test fails, about 35 min; SINCE=main only in changed packages (root, a C compiler)
	./test/guards/run.sh $(if $(SINCE),--changed $(SINCE))

.PHONY: faults
faults: $(RIG) $(ADDONS) $(BIN)/csi-attacher $(BIN)/snapshot-controller ## Kill ha-sidecar at every write and call of an attach, a detach, a fence, a provision, a delete, an expansion, a modification and a snapshot, and run 3000 random histories, 20 min (root, /dev/fuse)
	CGO_ENABLED=0 $(GO) test $(TAG) -v $(ONE_PER_CORE) -timeout 1h ./test/suites/killpoints -all -out $(CURDIR)/bench-out
	CGO_ENABLED=0 $(GO) test -timeout 1h ./test/suites/provisionmodel -histories 3000
	CGO_ENABLED=0 $(GO) test -timeout 1h ./test/suites/model -run 'AroundEachOperation|AtEachPoint' -all-schedules -every 1

FIRST ?= 1
HISTORIES ?= 1000
PROPERTIES ?= TestRandomFaults TestMoreProtectionLosesNoRescue TestUntidyHistories TestNeverWorseThanKubernetesAlone TestOrdinaryDaysCostNothing TestSecondFailures TestOnCall TestPagerOutlastsItsLeaders TestRandomPlacements TestCarelessUsers

.PHONY: $(BIN)/model.test
$(BIN)/model.test:
	CGO_ENABLED=0 $(GO) test -vet=off -c -o $@ ./test/suites/model

.PHONY: histories histories-twice
histories: $(BIN)/model.test ## Check in 1000 random histories each that waits end, status is true, pages are needed, ordinary days stop nothing, second failures are as quick and careless users lose no data (FIRST=seed HISTORIES=100 PROPERTIES=TestX)
	@./hack/histories.sh once $< $(FIRST) $(HISTORIES) $(PROPERTIES)

histories-twice: $(BIN)/model.test ## Play each of those seeds twice, and compare the verdicts and the totals; takes the same variables
	@./hack/histories.sh twice $< $(FIRST) $(HISTORIES) $(PROPERTIES)

.PHONY: guards-sample
guards-sample:
	./test/guards/run.sh --sample

.PHONY: outage
outage: $(RIG) $(BIN)/csi-attacher fence-agents ## Check that all pods recover from a two-minute storage outage with default settings, and that an API outage of 3 minutes switches no machine off, 15 min (root, /dev/fuse)
	CGO_ENABLED=0 $(GO) test $(TAG) -v -count=1 -timeout 40m -run 'TestPodsLeaveDeadMountsAfterAnOutage|TestMassFailuresSwitchNothingOff' ./test/suites/e2e -defaults

.PHONY: alerts
alerts: kubernetes $(RIG_PROGRAMS) $(UPSTREAM) $(BIN)/prometheus ## Print and check the alerts of a real Prometheus and the screens of status in eight scenarios, with default settings, 40 min (root, /dev/fuse)
	CGO_ENABLED=0 $(GO) test $(TAG) -v -vet=off -count=1 $(ONE_PER_CORE) -timeout 2h -run TestAlertsOfARealPrometheus $(TESTFLAGS) ./test/suites/e2e

.PHONY: failures
failures: $(RIG) $(BIN)/stepped/ha-sidecar ## Simulate mass failures of nodes and check how many pods move, 15 min (root, /dev/fuse)
	CGO_ENABLED=0 $(GO) test $(TAG) -v -count=1 -timeout 1h ./test/suites/massfailure -all

$(BIN)/kernels/complete: hack/kernels.sh
	@rm -rf $(@D) && ./hack/kernels.sh $(@D)

.PHONY: test-kernel
test-kernel: $(BIN)/kernels/complete $(BIN)/ha-sidecar $(BIN)/kernel ## The node monitor on Linux 6.1 and 6.12 in QEMU, with real storage that fails; KERNEL=6.1 CASES=^nvme run a part (Debian 12)
	@$(BIN)/kernel $(if $(KERNEL),--kernels='$(KERNEL)') --cases='$(value CASES)'

##@ Benchmarks
.PHONY: bench-failover
bench-failover: $(RIG) $(BIN)/benchfailover ## Measure failovers from a lost path, and off a node with 1,000 volumes (root, /dev/fuse)
	@$(BIN)/benchfailover --out bench-out/failover $(or $(ARGS),--monitored-runs=10 --node-volumes=1000)

.PHONY: bench-ordinary
bench-ordinary: kubernetes $(RIG_PROGRAMS) $(BIN)/benchordinary ## Measure lost leases and CPU with a distant or stalling API server, a CPU limit and 1,000 nodes, 12 min (root, /dev/fuse, cgroups); PHASES=stalls,large-delay-quota runs a part
	@$(BIN)/benchordinary --out bench-out $(if $(PHASES),--phases=$(PHASES)) $(ARGS)

.PHONY: bench-monitor
bench-monitor: $(RIG) mkfs ## Measure the node monitor with 100 volumes under load, and the leader with 5,000 nodes' reports, 70 min; LOAD=10m is shorter (root, /dev/fuse)
	CGO_ENABLED=0 $(GO) test $(TAG) -v -count=1 -timeout 2h $(TESTFLAGS) ./test/suites/nodemonitor -volumes=100 -load=$(or $(LOAD),1h) -nodes=5000 -rest=1m

.PHONY: bench-attach
bench-attach: $(RIG) $(BIN)/csi-attacher $(BIN)/benchattach ## Measure attach and detach against external-attacher, 25 min
	@$(BIN)/benchattach --out bench-out

.PHONY: bench-provision
bench-provision: $(BIN)/ha-sidecar $(BIN)/localcluster newest-kubernetes $(BIN)/csi-provisioner $(BIN)/benchprovision ## Measure provisioning against external-provisioner, 30 min; ONLY=TUNED,MEMORY SIDES=ours,peer leave some out
	@$(BIN)/benchprovision --out bench-out $(if $(ONLY),--only=$(ONLY)) $(if $(SIDES),--sides=$(SIDES))

.PHONY: bench-resize
bench-resize: $(BIN)/ha-sidecar $(BIN)/localcluster newest-kubernetes $(BIN)/csi-attacher $(RESIZE_UPSTREAM) $(BIN)/benchresize ## Measure expansions and snapshots against external-resizer and external-snapshotter, 5 min; ARGS=--runs=1 is shorter
	@$(BIN)/benchresize --out bench-out $(ARGS)

.PHONY: bench-scale
bench-scale: $(BIN)/ha-sidecar $(BIN)/kubectl-ha_sidecar $(BIN)/localcluster newest-kubernetes $(UPSTREAM) $(RESIZE_UPSTREAM) $(BIN)/benchscale ## Measure memory, CPU and decisions with 1,000 and 5,000 nodes, 35 min and 16 GiB; ARGS="--nodes=1000 --rest-only" measures a part
	@$(BIN)/benchscale --out bench-out $(ARGS)

.PHONY: bench-cache
bench-cache: $(BIN)/benchcache ## Measure the caches against those of Kubernetes, 2 min
	@$(BIN)/benchcache --out bench-out

include hack/real.mk
include hack/conformance.mk
include hack/storage.mk

##@ Lint and generate
.PHONY: lint
lint: $(BIN)/golangci-lint $(BIN)/actionlint ## Lint the code and the workflows, and check formatting and generated files
	$(BIN)/actionlint
	CGO_ENABLED=0 $(BIN)/golangci-lint run --allow-parallel-runners ./...
	cd agents && CGO_ENABLED=0 ../$(BIN)/golangci-lint run --allow-parallel-runners ./...
	cd localcluster && CGO_ENABLED=0 ../$(BIN)/golangci-lint run --allow-parallel-runners . ./internal/... ./mockdriver
	cd test/bench && CGO_ENABLED=0 ../../$(BIN)/golangci-lint run --allow-parallel-runners ./...
	cd tools && CGO_ENABLED=0 ../$(BIN)/golangci-lint run --allow-parallel-runners ./...
	GO=$(GO) ./test/guards/run.sh --check
	./hack/verify.sh

.PHONY: lint-upstream
lint-upstream: $(BIN)/golangci-lint ## Lint the wrappers of Kubernetes' and csi-addons' programs, which take long to compile
	cd localcluster && CGO_ENABLED=0 ../$(BIN)/golangci-lint run --allow-parallel-runners ./...
	cd test/bench/peers/csi-addons && CGO_ENABLED=0 ../../../../$(BIN)/golangci-lint run --allow-parallel-runners .

$(BIN)/govulncheck:
	CGO_ENABLED=0 GOBIN=$(CURDIR)/$(BIN) $(GO) install golang.org/x/vuln/cmd/govulncheck@$(GOVULNCHECK)

.PHONY: govulncheck
govulncheck: $(BIN)/govulncheck ## Look for known vulnerabilities in the programs of a release (asks Go's vulnerability database)
	CGO_ENABLED=0 $(BIN)/govulncheck ./cmd/ha-sidecar ./cmd/kubectl-ha_sidecar
	cd agents && CGO_ENABLED=0 ../$(BIN)/govulncheck ./cmd/ha-sidecar-agent

.PHONY: chart
chart: $(BIN)/helm ## Lint the chart and check that the rendered manifests are current
	$(BIN)/helm lint --strict deploy/kubernetes/ha-sidecar --values deploy/kubernetes/example-values.yaml
	$(BIN)/helm lint --strict deploy/kubernetes/ha-sidecar --values deploy/kubernetes/example-node-values.yaml
	$(BIN)/helm lint --strict deploy/kubernetes/ha-sidecar --values deploy/kubernetes/example-cluster-values.yaml
	@./hack/render.sh example-cluster-values.yaml ha-sidecar | diff -u deploy/kubernetes/ha-sidecar-cluster.yaml - || { echo "deploy/kubernetes/ha-sidecar-cluster.yaml is stale: run make generate"; exit 1; }
	@./hack/render.sh | diff -u deploy/kubernetes/ha-sidecar.yaml - || { echo "deploy/kubernetes/ha-sidecar.yaml is stale: run make generate"; exit 1; }
	@./hack/render.sh example-node-values.yaml | diff -u deploy/kubernetes/ha-sidecar-node.yaml - || { echo "deploy/kubernetes/ha-sidecar-node.yaml is stale: run make generate"; exit 1; }

.PHONY: generate
generate: $(BIN)/helm $(BIN)/ha-sidecar ## Render the manifests and the references of flags, reasons and drivers, and copy the snapshot CRDs
	./hack/render.sh > deploy/kubernetes/ha-sidecar.yaml
	./hack/render.sh example-node-values.yaml > deploy/kubernetes/ha-sidecar-node.yaml
	./hack/render.sh example-cluster-values.yaml ha-sidecar > deploy/kubernetes/ha-sidecar-cluster.yaml
	./hack/flags.sh > docs/reference/flags.md
	CGO_ENABLED=0 $(GO) test ./internal/moving/move ./internal/base/catalog -rewrite
	CGO_ENABLED=0 $(GO) test ./internal/cli/inject -run TestChartHasTheSameTablesOfFlags -rewrite
	./hack/snapshot-crds.sh test/kit/rig/crds

##@ Release
.PHONY: image
image: ## Build the image with docker, podman or buildah; IMAGE=name:tag PLATFORM=linux/arm64 PUSH=1; BUILDER=host uses this machine's Go and no registry
	@GO=$(GO) VERSION='$(VERSION)' IMAGE='$(or $(IMAGE),localhost/ha-sidecar:dev)' ./hack/image.sh ha-sidecar

.PHONY: image-agents
image-agents: ## The same with Debian's fence agents, for the power fence; also BASE=a Debian 12 image
	@GO=$(GO) VERSION='$(VERSION)' IMAGE='$(or $(IMAGE),localhost/ha-sidecar-agents:dev)' ./hack/image.sh agents

.PHONY: dist
dist: $(BIN)/helm $(BIN)/syft ## Build a release into bin/dist, and publish nothing; VERSION=v1.2.3 (Linux, buildah, qemu-user-static, zip)
	@rm -rf $(BIN)/dist
	@GO=$(GO) VERSION='$(VERSION)' ./hack/release.sh chart manifests plugin image agents checksums

# Debian's package is only unpacked, so that no server starts.
$(BIN)/docker-registry:
	@mkdir -p $(BIN) && rm -rf $@.debian
	@./hack/debian.sh $@.debian docker-registry && mv $@.debian/usr/bin/docker-registry $@ && rm -rf $@.debian

.PHONY: test-release
test-release: $(BIN)/helm $(BIN)/cosign $(BIN)/docker-registry ## Push and sign a small release with a local key, and verify it, in a network namespace without a route out (root, Debian, buildah)
	@./hack/test-release.sh
