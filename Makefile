# ha-sidecar: `make help` lists the targets.
SHELL := /bin/bash
.DEFAULT_GOAL := help
BIN := bin
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
LDFLAGS := -s -w -X github.com/ha-sidecar/ha-sidecar/internal/version.version=$(VERSION)
PROGRAMS := ha-sidecar simdriver virtualnode
GO := go
export GOFLAGS := $(shell $(GO) env GOFLAGS) -tags=integration
GOSRC := $(wildcard $(shell git ls-files --cached --others --exclude-standard '*.go' go.mod go.sum 2>/dev/null))

# Check the prerequisites of targets that mount or need a C compiler before the long build.
CHECKED_GOAL := $(firstword $(filter demo test unit e2e faults compat outage failures bench-failover bench-nodes bench-monitor,$(MAKECMDGOALS)))
ifneq ($(CHECKED_GOAL),)
MISSING := $(shell GO=$(GO) ./hack/needs.sh $(CHECKED_GOAL))
ifneq ($(MISSING),)
$(error $(MISSING))
endif
endif

.PHONY: help
help: ## Show this list
	@awk -F ':.*## ' '/^[a-zA-Z_-]+:.*## / {printf "  make %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

##@ Build
.PHONY: build
build: $(addprefix $(BIN)/,$(PROGRAMS)) $(BIN)/localcluster ## Build ha-sidecar, simdriver, virtualnode and localcluster into bin/, 10 to 20 min the first time

$(addprefix $(BIN)/,$(PROGRAMS)): $(BIN)/%: $(GOSRC)
	@CGO_ENABLED=0 GO=$(GO) ./hack/build.sh $@ -ldflags '$(LDFLAGS)' -o $@ ./cmd/$*

$(BIN)/demo $(BIN)/writer $(BIN)/failoverbench: $(BIN)/%: $(GOSRC)
	@CGO_ENABLED=0 GO=$(GO) ./hack/build.sh $@ -o $@ ./test/$*

$(BIN)/benchattach $(BIN)/benchprovision $(BIN)/benchcache $(BIN)/benchscale: $(BIN)/bench%: $(GOSRC)
	@cd test/bench && CGO_ENABLED=0 GO=$(GO) ../../hack/build.sh $@ -o ../../$@ ./$*

$(BIN)/csi-attacher $(BIN)/csi-provisioner: $(BIN)/csi-%: test/bench/peers/%/go.mod test/bench/peers/%/go.sum
	@cd test/bench/peers/$* && CGO_ENABLED=0 GO=$(GO) ../../../../hack/build.sh $@ -o ../../../../$@ $$(awk '$$1 == "tool" {print $$2; exit}' go.mod)

$(BIN)/localcluster: $(shell git ls-files localcluster 2>/dev/null)
	@echo "$@: about 10 minutes on two cores the first time, seconds after that"
	@GO=$(GO) ./localcluster/build.sh $(CURDIR)/$@

$(BIN)/apidiff: tools/go.mod tools/apidiff/main.go
	@cd tools && CGO_ENABLED=0 GO=$(GO) ../hack/build.sh $@ -o ../$@ ./apidiff

$(BIN)/released/ha-sidecar: test/compat/released hack/released.sh $(BIN)/apidiff
	@GO=$(GO) ./hack/released.sh

$(BIN)/stepped/ha-sidecar: $(GOSRC) hack/stepped.sh
	@GO=$(GO) ./hack/stepped.sh $@

$(BIN)/helm $(BIN)/golangci-lint $(BIN)/gotestsum: tools/go.mod tools/go.sum
	@cd tools && CGO_ENABLED=0 GO=$(GO) ../hack/build.sh $@ -o ../$@ $$(awk '$$1 ~ "/$(@F)$$" {print $$1; exit}' go.mod)

.PHONY: clean
clean: ## Remove build output
	rm -rf $(BIN) demo-out bench-out

##@ Run
RIG := build $(BIN)/helm $(BIN)/writer
.PHONY: demo
demo: $(RIG) $(BIN)/demo ## Show a failover on a real control plane, 1 min; KEEP=1 leaves it up; SCENARIO=node-down or partition: a node fails, 2 min (root, /dev/fuse)
	@$(BIN)/demo $(if $(KEEP),--keep) $(if $(SCENARIO),--scenario=$(SCENARIO))

##@ Test
PKGS ?= ./...
TESTFLAGS ?=
# Property tests draw the same cases in every run. RAPID_SEED=0 draws new ones.
export RAPID_SEED ?= 1
# The test infrastructure has unit tests. Everything else under test/ belongs to e2e.
INFRA := /test/(fakeapi|process|results|simdriver|testcluster)(/|$$)
.PHONY: test
test: $(RIG) $(BIN)/gotestsum unit e2e test-localcluster test-bench chart guards-sample ## Build everything and run all tests, 35 min (root, /dev/fuse, a C compiler)

# The node monitor is tested on real filesystems.
.PHONY: mkfs
mkfs:
	@type mkfs.ext4 mkfs.xfs >/dev/null 2>&1 || { apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq e2fsprogs xfsprogs; }

.PHONY: race
race:
	@GO=$(GO) ./hack/build.sh "ha-sidecar for the race detector" -race ./cmd/ha-sidecar/app

.PHONY: unit
unit: $(RIG) $(BIN)/gotestsum race mkfs ## Unit tests, including csi-sanity (same needs as test); PKGS=./pkg/x TESTFLAGS="-run TestX"
	$(BIN)/gotestsum --format pkgname-and-test-fails --jsonfile $(BIN)/unit.json -- -race -timeout 30m $(TESTFLAGS) $$($(GO) list $(PKGS) | awk '!/\/test\// || $$0 ~ "$(INFRA)"')

.PHONY: e2e
e2e: $(RIG) $(BIN)/csi-attacher $(BIN)/released/ha-sidecar $(BIN)/gotestsum race mkfs ## End-to-end, chart and docs tests (same needs as test)
	$(BIN)/gotestsum --format testname --jsonfile $(BIN)/e2e.json -- -race -p 2 -timeout 40m $(TESTFLAGS) $$($(GO) list ./test/... | grep -Ev '$(INFRA)')

.PHONY: test-localcluster
test-localcluster: $(BIN)/gotestsum ## Tests of localcluster
	cd localcluster && CGO_ENABLED=0 ../$(BIN)/gotestsum --format pkgname --jsonfile ../$(BIN)/localcluster.json -- $(TESTFLAGS) ./internal/...

.PHONY: test-bench
test-bench: $(BIN)/gotestsum ## Tests of test/bench: our caches against Kubernetes' own, and the benches themselves
	cd test/bench && CGO_ENABLED=0 ../../$(BIN)/gotestsum --format pkgname --jsonfile ../../$(BIN)/bench.json -- $(TESTFLAGS) ./...

.PHONY: compat
compat: $(RIG) $(BIN)/released/ha-sidecar ## Upgrade from the last release under load, roll back, and compare API, flags and chart (root, /dev/fuse, a C compiler)
	$(GO) test -race -v -count=1 -timeout 30m ./test/compat -all

.PHONY: guards
guards: $(RIG) mkfs ## Remove each safety guard and check that its test fails, up to 35 min (a C compiler)
	./test/guards/run.sh

.PHONY: faults
faults: $(RIG) ## Kill ha-sidecar at every write and call of an attach, a detach, a fence, a provision and a delete, and run 3000 random histories, 20 min (root, /dev/fuse, a C compiler)
	$(GO) test -race -v -timeout 1h ./test/faults -all -out $(CURDIR)/bench-out
	CGO_ENABLED=0 $(GO) test -timeout 1h ./test/histories -histories 3000

.PHONY: guards-sample
guards-sample: $(RIG)
	./test/guards/run.sh --sample

.PHONY: outage
outage: $(RIG) ## Check that all pods recover from a two-minute storage outage with default settings, 15 min (root, /dev/fuse)
	CGO_ENABLED=0 $(GO) test -v -count=1 -timeout 40m -run TestPodsLeaveDeadMountsAfterAnOutage ./test/e2e -defaults

.PHONY: failures
failures: $(RIG) $(BIN)/stepped/ha-sidecar ## Simulate mass failures of nodes and check how many pods move, 15 min (root, /dev/fuse)
	CGO_ENABLED=0 $(GO) test -v -count=1 -timeout 1h ./test/failures -all

.PHONY: bench-failover
bench-failover: $(RIG) $(BIN)/failoverbench ## Measure failovers against kube-controller-manager's floor, 6 min (root, /dev/fuse)
	@$(BIN)/failoverbench --out bench-out

.PHONY: bench-nodes
bench-nodes: $(RIG) $(BIN)/failoverbench ## Measure failovers off nodes that are powered off, or lose volumes, 2 h (root, /dev/fuse); ARGS="--node-runs=20" measures a part
	@$(BIN)/failoverbench --out bench-out/nodes --failovers=0 --volumes=0 $(or $(ARGS),--node-runs=20 --node-volumes=100,1000 --default-runs=10 --monitored-runs=20)

.PHONY: bench-monitor
bench-monitor: $(RIG) mkfs ## Measure the node monitor with 100 volumes under load, and the leader with 5,000 nodes' reports, 70 min (root, /dev/fuse)
	CGO_ENABLED=0 $(GO) test -v -count=1 -timeout 2h $(TESTFLAGS) ./test/nodemonitor -volumes=100 -load=1h -nodes=5000 -rest=1m

.PHONY: bench-attach
bench-attach: $(RIG) $(BIN)/csi-attacher $(BIN)/benchattach ## Measure attach and detach against external-attacher, 25 min
	@$(BIN)/benchattach --out bench-out

.PHONY: bench-provision
bench-provision: $(BIN)/ha-sidecar $(BIN)/localcluster $(BIN)/csi-provisioner $(BIN)/benchprovision ## Measure provisioning against external-provisioner, 30 min; ONLY=TUNED,MEMORY SIDES=ours,peer leave some out
	@$(BIN)/benchprovision --out bench-out $(if $(ONLY),--only=$(ONLY)) $(if $(SIDES),--sides=$(SIDES))

.PHONY: bench-scale
bench-scale: $(BIN)/ha-sidecar $(BIN)/localcluster $(BIN)/csi-provisioner $(BIN)/csi-attacher $(BIN)/benchscale ## Measure memory, CPU and decisions with 1,000 and 5,000 nodes, 20 min and 16 GiB; ARGS="--nodes=1000" measures a part
	@$(BIN)/benchscale --out bench-out $(ARGS)

.PHONY: bench-cache
bench-cache: $(BIN)/benchcache ## Measure the caches against those of Kubernetes, 2 min
	@$(BIN)/benchcache --out bench-out

##@ Verify
.PHONY: lint
lint: $(BIN)/golangci-lint ## Lint, and check formatting and generated files
	CGO_ENABLED=0 $(BIN)/golangci-lint run --allow-parallel-runners ./...
	cd localcluster && CGO_ENABLED=0 $(GO) vet ./...
	cd test/bench && CGO_ENABLED=0 $(GO) vet ./...
	GO=$(GO) ./test/guards/run.sh --check
	./hack/verify.sh

.PHONY: chart
chart: $(BIN)/helm ## Lint the chart and check that the rendered manifests are current
	$(BIN)/helm lint --strict deploy/kubernetes/ha-sidecar --values deploy/kubernetes/example-values.yaml
	$(BIN)/helm lint --strict deploy/kubernetes/ha-sidecar --values deploy/kubernetes/example-node-values.yaml
	@./hack/render.sh | diff -u deploy/kubernetes/ha-sidecar.yaml - || { echo "deploy/kubernetes/ha-sidecar.yaml is stale: run make generate"; exit 1; }
	@./hack/render.sh example-node-values.yaml | diff -u deploy/kubernetes/ha-sidecar-node.yaml - || { echo "deploy/kubernetes/ha-sidecar-node.yaml is stale: run make generate"; exit 1; }

.PHONY: generate
generate: $(BIN)/helm $(BIN)/ha-sidecar ## Render the manifests and the flag reference, and copy the snapshot CRDs
	./hack/render.sh > deploy/kubernetes/ha-sidecar.yaml
	./hack/render.sh example-node-values.yaml > deploy/kubernetes/ha-sidecar-node.yaml
	./hack/flags.sh > docs/flags.md
	./hack/snapshot-crds.sh test/rig/crds

##@ Image
.PHONY: image
image: $(BIN)/ha-sidecar ## Build the image with buildah and run its version command; IMAGE=name:tag (root)
	./hack/image.sh
