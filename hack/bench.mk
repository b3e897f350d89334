# make bench NAME=x runs the rule bench-x. Without a name, it prints the lines that begin with ##.
## make bench NAME=... runs one of these. docs/development/benchmarks.md has their figures and methods.
## The times are for two cores, once everything is built.
##
## On real kubelets. All need root, Debian or Ubuntu, /dev/fuse, loop devices and a writable /sys/fs/cgroup.

##   three-machines  10 power cuts in each case, on three machines that also run the control plane. Hours.
##                   CASES='cluster-lease|sidecar-quick' selects cases: cluster or sidecar, with quick, lease, 38s or defaults.
##                   TESTFLAGS="-runs=12 -parallel=2".
bench-three-machines: kubelet $(REAL_RIG) $(IMAGES)/csi-provisioner.tar $(IMAGES)/csi-attacher.tar
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -parallel 1 -timeout 6h -run 'PowerCutsOnThreeMachines/($(CASES))' ./test/suites/durability $(TESTFLAGS)

##   power           10 failovers of PostgreSQL in each case, with the power fence or quicker kubelets. 2 h.
##                   CASES='hung|exited|off|38s|lease|5s|quick' TESTFLAGS="-runs=3 -parallel=2".
bench-power: kubelet $(REAL_RIG) $(POWER_RIG)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -parallel 1 -timeout 6h -run 'TimeToTheNextCommit/($(CASES))' ./test/suites/durability $(TESTFLAGS)

##   cnpg            CloudNativePG through six faults. 20 min.
##                   CASES=partition TESTFLAGS="-without-ha-sidecar -rounds=3" K8S=1.31.
bench-cnpg: kubelet $(REAL_RIG) $(CNPG_RIG)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -timeout 3h -run 'CloudNativePG/($(CASES))' ./test/suites/real $(TESTFLAGS)

##
## On virtual nodes. All need Linux, root and /dev/fuse.

##   failover        A lost path that only the node monitor notices, and a dead node with 100 and 1,000 volumes.
##                   Under 2 h. ARGS=--monitored-runs=10 or ARGS=--node-volumes=100 measures a part.
bench-failover: $(RIG) $(BIN)/benchfailover
	@$(BIN)/benchfailover --out bench-out/failover $(or $(ARGS),--monitored-runs=10 --node-volumes=100,1000)

##   rack            A lost rack against one node, and a full node against a script. 30 min.
##                   CASES='rack|full' TESTFLAGS=-pairs=1.
bench-rack: $(RIG) $(UPSTREAM) fence-agents
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -parallel 1 -timeout 3h -run 'TimeUntilAllPodsWrite/($(CASES))' ./test/suites/durability $(TESTFLAGS)

##   ordinary        Lost Leases and CPU with a distant or stalling API server, a CPU limit and 1,000 nodes.
##                   12 min. Needs cgroups. PHASES=stalls,large-delay-quota runs a part. ARGS=--seed=7.
bench-ordinary: kubernetes $(RIG_PROGRAMS) $(BIN)/benchordinary
	@$(BIN)/benchordinary --out bench-out $(if $(PHASES),--phases=$(PHASES)) $(ARGS)

##   monitor         The node monitor with 100 volumes under load, and the leader with 5,000 nodes' reports.
##                   70 min. Needs loop devices. LOAD=10m is shorter. TESTFLAGS="-run TestLoad".
bench-monitor: $(RIG) mkfs
	CGO_ENABLED=0 $(GO) test $(TAG) -v -count=1 -timeout 2h $(TESTFLAGS) ./test/suites/nodemonitor -volumes=100 -load=$(or $(LOAD),1h) -nodes=5000 -rest=1m

##
## Against Kubernetes' own code. All but cache need Linux.

##   attach          Attach and detach against external-attacher. 25 min. K8S=1.37.
bench-attach: kubernetes $(RIG_PROGRAMS) $(BIN)/csi-attacher $(BIN)/benchattach
	@$(BIN)/benchattach --out bench-out $(ARGS)

##   provision       Provisioning against external-provisioner. 30 min.
##                   ONLY=TUNED,MEMORY SIDES=ours,peer run a part. ARGS=--runs=5 K8S=1.37.
bench-provision: $(BIN)/ha-sidecar $(BIN)/localcluster kubernetes $(BIN)/csi-provisioner $(BIN)/benchprovision
	@$(BIN)/benchprovision --out bench-out $(if $(ONLY),--only=$(ONLY)) $(if $(SIDES),--sides=$(SIDES)) $(ARGS)

##   resize          Expansions and snapshots against external-resizer and external-snapshotter. 5 min.
##                   ARGS=--runs=1 is shorter.
bench-resize: $(BIN)/ha-sidecar $(BIN)/localcluster newest-kubernetes $(BIN)/csi-attacher $(RESIZE_UPSTREAM) $(BIN)/benchresize
	@$(BIN)/benchresize --out bench-out $(ARGS)

##   scale           Memory and CPU with 1,000 and 5,000 nodes, against the four upstream sidecars. 35 min.
##                   Needs 16 GiB. ARGS="--nodes=1000 --rest-only" measures a part.
bench-scale: $(BIN)/ha-sidecar $(BIN)/kubectl-ha_sidecar $(BIN)/localcluster newest-kubernetes $(UPSTREAM) $(RESIZE_UPSTREAM) $(BIN)/benchscale
	@$(BIN)/benchscale --out bench-out $(ARGS)

##   cache           pkg/attach/cache against the caches of Kubernetes' attach-detach controller. 2 min.
bench-cache: $(BIN)/benchcache
	@$(BIN)/benchcache --out bench-out

##
## Without a cluster.
##   silence         Which outages get a node fenced with each value of nodeFailure, in the model. 1 min.
bench-silence:
	CGO_ENABLED=0 $(GO) test -vet=off -v -count=1 -run TestWhichOutagesAreFenced ./test/suites/model

##   growth          The CPU of each feature that has a growth_test.go, at a usual size and at ten times that. 5 min.
##                   Needs Linux.
bench-growth:
	CGO_ENABLED=0 $(GO) test -vet=off -p 1 -run '^$$' -bench '^BenchmarkGrowth$$' -benchtime 5x $(sort $(dir $(shell find ./internal ./pkg -name growth_test.go)))
