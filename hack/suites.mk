# make suite NAME=x runs the rule suite-x. Without a name, it prints the lines that begin with ##.
## make suite NAME=... runs one of these. The times are for two cores, once everything is built.
## "Mounts" stands for Linux, root and /dev/fuse.
##
## Without a cluster

##   model          The whole program against a model of a cluster, in virtual time. Over 20 min of CPU,
##                  shared among the cores. With TESTFLAGS it uses one core.
##                  LIST=slow or LIST=race runs a list in test/suites/model. TESTFLAGS="-run TestX".
##                  RACE=1 adds the race detector, which needs a C compiler.
suite-model: $(BIN)/gotestsum $(if $(RACE),race) $(LIST:%=test/suites/model/%.txt)
	$(if $(RACE),,CGO_ENABLED=0) $(call model,model$(LIST:%=-%),-run $(if $(LIST),$(call named,test/suites/model/$(LIST).txt),.),$(if $(RACE),-race))

##   agents         The built-in fence agents against simulators, in a network namespace without a route out.
##                  1 min. Needs Linux, root, and micromamba or moto_server. TESTFLAGS="-run TestX".
suite-agents: $(BIN)/ha-sidecar-agent $(BIN)/moto_server $(BIN)/gotestsum
	cd agents && CGO_ENABLED=0 $(call report,agents,pkgname-and-test-fails) $(TAG) -vet=off -count=1 -parallel 8 -timeout 30m $(TESTFLAGS) ./...

##   api            The part of make compat that compares the exported API. 1 min. Needs the git history.
suite-api: $(BIN)/apidiff $(BIN)/gotestsum
	CGO_ENABLED=0 GOGC=400 $(call report,api,pkgname-and-test-fails) $(TAG) -vet=off -count=1 -timeout 30m -run '^TestExportedAPIStays$$' ./test/suites/compat

##   client-go      Compiles pkg/ with go.mod's client-go, and with the newest one. A few minutes.
##                  CLIENT_GO=v0.39.0-beta.0 picks that version.
CLIENT_GO := latest
# Kubernetes' modules only build at the same version, so all that have client-go's version are updated together.
KUBERNETES_MODULES = $(shell awk '$$1 ~ /^k8s\.io\// {version[$$1] = $$2} END {for (name in version) if (version[name] == version["k8s.io/client-go"]) print name}' go.mod)
# The newer modules go into a copy of go.mod.
suite-client-go:
	CGO_ENABLED=0 $(GO) build ./pkg/...
	mkdir -p $(BIN) && cp go.mod $(BIN)/client-go.mod && cp go.sum $(BIN)/client-go.sum
	$(GO) get -modfile=$(BIN)/client-go.mod $(KUBERNETES_MODULES:%=%@$(CLIENT_GO))
	CGO_ENABLED=0 $(GO) build -modfile=$(BIN)/client-go.mod -mod=mod ./pkg/...

##   lint-upstream  Lints the wrappers of Kubernetes', csi-addons' and Flux's code. As long as compiling that.
suite-lint-upstream: $(BIN)/golangci-lint
	cd localcluster && CGO_ENABLED=0 ../$(BIN)/golangci-lint run --allow-parallel-runners ./...
	cd test/bench/peers/csi-addons && CGO_ENABLED=0 ../../../../$(BIN)/golangci-lint run --allow-parallel-runners .
	cd test/bench/peers/flux && CGO_ENABLED=0 ../../../../$(BIN)/golangci-lint run --allow-parallel-runners .

##   govulncheck    Known vulnerabilities in the programs of a release. A few minutes.
##                  Needs access to Go's vulnerability database.
suite-govulncheck: $(BIN)/govulncheck
	CGO_ENABLED=0 $(BIN)/govulncheck ./cmd/ha-sidecar ./cmd/kubectl-ha_sidecar
	cd agents && CGO_ENABLED=0 ../$(BIN)/govulncheck ./cmd/ha-sidecar-agent

##   release        Pushes, signs and verifies a small release, in a network namespace without a route out.
##                  A few minutes. Needs root, Debian, buildah, and micromamba or cosign.
suite-release: $(BIN)/helm $(BIN)/cosign $(BIN)/docker-registry
	@./hack/test-release.sh

##
## On a real control plane with virtual nodes. All but modules need mounts.

##   smoke          The main flows in test/smoke.txt, and the node monitor on real filesystems. 10 min.
##                  Needs loop devices and python3. K8S=1.31 picks the version.
suite-smoke: kubernetes $(RIG_PROGRAMS) $(BIN)/helm3 $(BIN)/mockdriver $(UPSTREAM) $(BIN)/gotestsum mkfs fence-agents
	CGO_ENABLED=0 $(call report,smoke,testname) $(TAG) $(call listed,test/smoke.txt)
	CGO_ENABLED=0 $(call report,filesystems,pkgname-and-test-fails) $(TAG) -vet=off -count=1 -timeout 1h -run $(call tagged,internal/controller/nodemonitor) ./internal/controller/nodemonitor

##   before-merge   integration, model, e2e, agents, modules, the chart's lint and one guard. 2 to 3 h.
##                  Needs what those need.
suite-before-merge: suite-integration suite-model chart suite-e2e suite-agents suite-modules
	./test/guards/run.sh --sample

##   integration    Unit tests and the packages' tests that need root, such as csi-sanity, with the race
##                  detector. It leaves out the model, which the detector makes ten times slower.
##                  30 min. Needs loop devices and a C compiler.
##                  PKGS=./pkg/x TESTFLAGS="-run TestX".
suite-integration: $(RIG) $(BIN)/gotestsum race mkfs
	$(call report,integration,pkgname-and-test-fails) $(TAG) -race -vet=off -timeout 3h $(TESTFLAGS) $$($(GO) list $(TAG) $(PKGS) | grep -v $(patsubst %,-e '/test/suites/%$$',model $(SUITES)))

##   e2e            Every controller, end to end. Up to 3 h. Needs loop devices and the git history.
##                  PKGS=./test/suites/e2e TESTFLAGS="-v -run TestX", where -v prints the logs.
suite-e2e: $(RIG) $(BIN)/helm3 $(BIN)/mockdriver $(BIN)/flux-apply $(ADDONS) $(UPSTREAM) $(RESIZE_UPSTREAM) $(RELEASED) $(BIN)/apidiff $(BIN)/promtool $(BIN)/prometheus $(BIN)/gotestsum mkfs fence-agents
	CGO_ENABLED=0 $(call report,e2e,$(if $(filter -v,$(TESTFLAGS)),standard-verbose,testname)) $(TAG) -vet=off -count=1 $(ONE_PER_CORE) -timeout 15h $(TESTFLAGS) $(if $(filter ./...,$(PKGS)),$(SUITES:%=./test/suites/%),$(PKGS))

##   modules        The tests of localcluster and of test/bench, which compare our caches and placement with
##                  Kubernetes' own. A few minutes. TESTFLAGS="-run TestX".
suite-modules: $(RIG) $(BIN)/gotestsum
	cd localcluster && CGO_ENABLED=0 $(call report,localcluster,pkgname) -timeout 1h $(TESTFLAGS) ./internal/...
	cd test/bench && CGO_ENABLED=0 $(call report,bench,pkgname) -vet=off -timeout 1h $(TESTFLAGS) ./...

##   lifecycle      A year of upgrades and mistakes in a driver with the injected sidecar, with Helm 3 and 4.
##                  10 min. Needs loop devices. CASES=helm4/statefulset runs a part. K8S=1.31.
suite-lifecycle: kubernetes $(RIG_PROGRAMS) $(BIN)/helm3 $(UPSTREAM) $(BIN)/csi-resizer mkfs
	CGO_ENABLED=0 $(GO) test $(TAG) -v -vet=off -count=1 -parallel 2 -timeout 2h -run 'TestAYearInADriversLife/$(CASES)' $(TESTFLAGS) ./test/suites/lifecycle

##   faults         Kills ha-sidecar at every write and driver call, and plays 3,000 random histories. 20 min.
suite-faults: $(RIG) $(ADDONS) $(BIN)/csi-attacher $(BIN)/snapshot-controller
	CGO_ENABLED=0 $(GO) test $(TAG) -v $(ONE_PER_CORE) -timeout 2h ./test/suites/killpoints -all -out $(CURDIR)/bench-out
	CGO_ENABLED=0 $(GO) test -timeout 2h ./test/suites/provisionmodel -histories 3000
	CGO_ENABLED=0 $(GO) test -timeout 2h ./test/suites/model -run 'AroundEachOperation|AtEachPoint' -all-schedules -every 1

##   outage         Two tests of e2e at full length and with default settings: all pods recover from a storage
##                  outage, and an outage of the API server switches no machine off. 15 min.
suite-outage: $(RIG) $(BIN)/csi-attacher fence-agents
	CGO_ENABLED=0 $(GO) test $(TAG) -v -count=1 -timeout 2h -run 'TestPodsLeaveDeadMountsAfterAnOutage|TestMassFailuresSwitchNothingOff' ./test/suites/e2e -defaults

##   failures       How many pods move when many nodes fail. 15 min, and 10 more the first time.
suite-failures: $(RIG) $(BIN)/stepped/ha-sidecar
	CGO_ENABLED=0 $(GO) test $(TAG) -v -count=1 -timeout 2h ./test/suites/massfailure -all

##
## On real kubelets. All need mounts, Debian or Ubuntu, loop devices and a writable /sys/fs/cgroup.

##   real           What depends on a kubelet: each fence, Helm, PostgreSQL and CloudNativePG. 80 min.
##                  TESTFLAGS="-run TestX".
suite-real: newest-kubelet $(REAL_RIG) $(POWER_RIG) $(CNPG_RIG) $(IMAGES)/ha-sidecar-ordinary.tar $(BIN)/helm3 $(BIN)/vcenter $(BIN)/snapshot-controller $(BIN)/gotestsum
	CGO_ENABLED=0 $(call report,real,testname) $(REAL_TAG) -vet=off -count=1 -parallel 3 -timeout 5h -skip OnCgroupV2 ./test/suites/real $(TESTFLAGS)

##   cgroup-v2      A node in QEMU with only cgroup v2 is fenced, under systemd and in a container. 15 min.
##                  Needs Debian 12 on x86-64, and /dev/net/tun. CASES=systemd runs one. K8S=1.31.
suite-cgroup-v2: kubelet $(REAL_RIG) $(addprefix $(BIN)/,kernels/complete debian-systemd nodehostinit)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -parallel 1 -timeout 3h -run 'TestNodeOnCgroupV2/$(CASES)' ./test/suites/real $(TESTFLAGS)

##   chaos          20 random faults under PostgreSQL. Up to 50 min. TESTFLAGS="-faults=4 -seed=7" K8S=1.31.
suite-chaos: kubelet $(REAL_RIG)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -timeout 3h -run RandomFaults ./test/suites/durability $(TESTFLAGS)

##   conformance    Kubernetes' external storage suite. 15 min. FOCUS=regexp runs a part. TESTFLAGS=-procs=4.
suite-conformance: newest-kubelet $(REAL_RIG) $(SUITE) $(BIN)/ginkgo $(BIN)/snapshot-controller $(IMAGES)/e2e.tar $(IMAGES)/e2e-gnu.tar
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -timeout 3h -run TestExternalStorageSuite ./test/suites/conformance -out=$(CURDIR)/bench-out/conformance -focus="$$FOCUS" $(TESTFLAGS)

##   versions       The main flows on Kubernetes 1.31 to 1.34, 1.37 and 1.38. Up to 90 min. Needs micromamba.
##                  VERSIONS="1.32 1.38:CSIVolumeHealth=false" picks some, and their feature gates.
VERSIONS ?= 1.31 1.32 1.33 1.34 $(PREVIOUS_K8S):CSIVolumeHealth=false $(NEWEST_K8S) $(NEWEST_K8S):CSIVolumeHealth=false
suite-versions: $(RIG_PROGRAMS) $(REAL_RIG) $(UPSTREAM) $(BIN)/mockdriver $(BIN)/gotestsum mkfs fence-agents
	@unset LOCALCLUSTER_PROGRAMS; trap 'exit 130' INT; failed=; for version in $(or $(VERSIONS),$(error VERSIONS is empty: name some, or leave it out)); do \
		IFS=: read -r number gates <<<"$$version"; \
		GO=$(GO) ./hack/kubernetes.sh $$number $(NEWEST_K8S) kubelet && $(BIN)/kubernetes/kubelet --version && \
		RIG_FEATURE_GATES=$$gates CGO_ENABLED=0 $(call report,versions,pkgname-and-test-fails) $(REAL_TAG) -p 3 $(call listed,test/smoke.txt test/suites/real/smoke.txt) || failed+=" $$version"; \
	done; [ -z "$$failed" ] || { echo "failed on Kubernetes$$failed"; exit 1; }

##
## On real storage. All need Debian 12, and those in QEMU also x86-64.

##   ceph           The network fence under PostgreSQL on Ceph. 1 h. Needs what real kubelets need.
##                  TESTFLAGS="-run HostNetwork/Random -faults=3 -seed=7". RELEASE=COMMIT tests that commit.
suite-ceph: kubelet $(REAL_RIG) $(CEPH_RIG) $(RELEASE:%=$(IMAGES)/released-%.tar)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -timeout 8h ./test/suites/ceph -release=$(RELEASE) $(TESTFLAGS)

##   ceph-kernel    The network fence under the kernel's RBD and CephFS clients, in QEMU. 9 min.
##                  Needs mounts and /dev/net/tun. KERNEL=6.12 TESTFLAGS="-run LostPath -msgr1".
suite-ceph-kernel: $(addprefix $(BIN)/,kernels/complete debian-ceph cephnodeinit ha-sidecar)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -parallel 2 -timeout 3h ./test/suites/cephkernel $(KERNEL:%=-kernel=%) $(TESTFLAGS)

##   iscsi          The detach fence on iSCSI with multipath, in QEMU. 20 min. Needs mounts.
##                  KERNEL=6.12 TESTFLAGS="-run EachVendor". RELEASE=COMMIT tests that commit.
suite-iscsi: kubernetes $(ISCSI_RIG) $(RELEASE:%=$(BIN)/released/%/kubectl-ha_sidecar)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -parallel 2 -timeout 3h ./test/suites/iscsi -release=$(RELEASE) $(KERNEL:%=-kernel=%) $(TESTFLAGS)

##   kernel         The node monitor on Linux 6.1 and 6.12 in QEMU, with storage that fails. 15 min.
##                  Needs no privileges. KERNEL=6.1 CASES=^nvme run a part.
suite-kernel: $(BIN)/kernels/complete $(BIN)/ha-sidecar $(BIN)/kernel
	@$(BIN)/kernel $(if $(KERNEL),--kernels='$(KERNEL)') --cases='$(value CASES)'
