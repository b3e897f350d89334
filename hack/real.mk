##@ On real kubelets
# The root filesystem of the nodes, and the source of the images' files.
$(BIN)/debian: hack/real.mk
	@rm -rf $@ && ./hack/debian.sh $@ containerd runc containernetworking-plugins util-linux mount coreutils findutils dash busybox-static e2fsprogs xfsprogs postgresql nftables

# The source of the fence agents and of the simulated IPMI controllers. Python cannot save compiled modules in a
# read-only container, and an image keeps no times to check them by.
$(BIN)/debian-ipmi: hack/real.mk
	@rm -rf $@ && ./hack/debian.sh $@ dash busybox-static fence-agents inetutils-telnet ipmitool openipmi
	@chroot $@ python3 -m compileall -qq --invalidation-mode=unchecked-hash $(AGENT_PYTHON) || { rm -rf $@; exit 1; }

AGENT_PYTHON = /usr/share/fence/fencing.py $$(cd $(BIN)/debian-ipmi && printf '/%s ' usr/lib/python3.* usr/lib/python3/dist-packages/{pexpect,ptyprocess})

IMAGES := $(BIN)/images
# mkimage writes the target, which is the image localhost/NAME:dev.
mkimage = mkdir -p $(IMAGES) && $(BIN)/mkimage --root=$(BIN)/debian --out=$@ --name=localhost/$(basename $(@F)):dev
MKIMAGE := $(BIN)/debian $(BIN)/mkimage

.PHONY: images
images: $(addprefix $(IMAGES)/,ha-sidecar.tar simdriver.tar busybox.tar postgres.tar)

.PHONY: buildah
buildah:
	@command -v buildah >/dev/null || { echo "installing buildah" && apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq buildah >/dev/null; }

# The nodes run the Dockerfile's image. It needs no registry, and vfs works on any filesystem.
# Only ha-sidecar-ordinary has the built-in agents, so that no demo compiles them.
$(IMAGES)/ha-sidecar-ordinary.tar: agents/go.mod
$(IMAGES)/ha-sidecar.tar $(IMAGES)/ha-sidecar-ordinary.tar: $(IMAGES)/%.tar: $(GOSRC) Dockerfile .dockerignore hack/image.sh | buildah
	@echo "building $@" && mkdir -p $(IMAGES) && rm -f $@
	@GO=$(GO) VERSION='$(VERSION)' ENGINE='buildah --storage-driver=vfs' BUILDER=host PLATFORM= PUSH= BUILT_IN_AGENTS=$(if $(filter %-ordinary,$*),true,false) \
		IMAGE=docker-archive:$@:localhost/$*:dev ./hack/image.sh ha-sidecar --quiet >/dev/null

$(IMAGES)/simdriver.tar: $(BIN)/simdriver $(MKIMAGE)
	@$(mkimage) --entrypoint=simdriver $<=/usr/bin/simdriver /usr/bin/mount /usr/sbin/{blkid,e2fsck,mkfs.ext4,mkfs.xfs,resize2fs,xfs_growfs} /etc/mke2fs.conf

$(IMAGES)/busybox.tar: $(MKIMAGE)
	@$(mkimage) --name=localhost/pause:dev --cmd=sleep,inf

# SIGINT is PostgreSQL's fast shutdown, as in its official image.
$(IMAGES)/postgres.tar: $(MKIMAGE)
	@$(mkimage) --stop-signal=SIGINT /usr/share/zoneinfo/UTC /usr/share/postgresql \
		'/usr/lib/postgresql/*/'{bin/{initdb,postgres},lib/{amcheck,dict_snowball,plpgsql}.so}

$(IMAGES)/csi-provisioner.tar $(IMAGES)/csi-attacher.tar: $(IMAGES)/%.tar: $(BIN)/% $(MKIMAGE)
	@$(mkimage) --entrypoint=$* $<=/usr/bin/$*

# CloudNativePG's operator. The same program manages each instance.
$(BIN)/cnpg-manager: $(addprefix test/bench/peers/cnpg/,go.mod go.sum)
	@cd $(<D) && CGO_ENABLED=0 GO=$(GO) ../../../../hack/build.sh $@ -ldflags '-s -w' -o ../../../../$@ tool

# The layout is that of the upstream image. The operator refuses an instance whose architecture has no file in /operator.
$(IMAGES)/cnpg.tar: $(BIN)/cnpg-manager $(MKIMAGE)
	@manager=/operator/manager_$$($(GO) env GOARCH) && $(mkimage) --link=/manager=$$manager $<=$$manager

# The operator reads PostgreSQL's version from the tag.
$(IMAGES)/cnpg-postgres.tar: $(MKIMAGE)
	@version=$$(ls $(BIN)/debian/usr/lib/postgresql) && home=/usr/lib/postgresql/$$version && \
		$(mkimage) --name=localhost/cnpg-postgres:$$version --path=$$home/bin /usr/share/zoneinfo/UTC /usr/share/postgresql \
		$$home/bin/{initdb,pg_basebackup,pg_controldata,pg_ctl,pg_isready,pg_rewind,postgres} $$home/lib/{amcheck,dict_snowball,libpqwalreceiver,plpgsql}.so

$(IMAGES)/ha-sidecar-agents.tar: $(BIN)/ha-sidecar $(BIN)/debian-ipmi $(BIN)/mkimage
	@$(mkimage) --root=$(BIN)/debian-ipmi --entrypoint=/ha-sidecar --link=/usr/bin/telnet=inetutils-telnet $<=/ha-sidecar \
		/usr/sbin/fence_{ipmilan,netio} /usr/bin/{inetutils-telnet,ipmitool,python3} \
		$(AGENT_PYTHON) '/usr/share/fence/__pycache__' '/usr/lib/python3/dist-packages/pycurl*'

$(BIN)/vcenter: agents/test/vcenter/main.go agents/go.mod
	@cd agents && CGO_ENABLED=0 GO=$(GO) ../hack/build.sh $@ -o ../$@ ./test/vcenter

# Like kubernetes and newest-kubernetes, with the kubelet.
.PHONY: kubelet newest-kubelet
kubelet:
	@GO=$(GO) ./hack/kubernetes.sh '$(K8S)' $(NEWEST_K8S) kubelet

newest-kubelet:
	@GO=$(GO) ./hack/kubernetes.sh $(NEWEST_K8S) $(NEWEST_K8S) kubelet

REAL_RIG := $(addprefix $(BIN)/,ha-sidecar kubectl-ha_sidecar localcluster helm simdriver) images
# What a cluster with the vendors' sidecars and the power fence needs besides.
POWER_RIG := $(addprefix $(IMAGES)/,csi-provisioner.tar csi-attacher.tar ha-sidecar-agents.tar)
CNPG_RIG := $(addprefix $(IMAGES)/,csi-provisioner.tar csi-attacher.tar cnpg.tar cnpg-postgres.tar)
# The slow proofs have this build tag too.
REAL_TAG := $(TAG),real

ifeq ($(SCENARIO),pulled-cord)
demo: kubelet $(REAL_RIG) $(IMAGES)/csi-provisioner.tar $(IMAGES)/csi-attacher.tar
endif

.PHONY: demo-real
demo-real: kubelet $(REAL_RIG) $(BIN)/demo ## Show PostgreSQL on real kubelets through a lost path, a power-off and a partition, 4 min; KEEP=1 leaves it up (root, Debian)
	@$(BIN)/demo --scenario=real $(if $(KEEP),--keep)

.PHONY: test-real
test-real: newest-kubelet $(REAL_RIG) $(POWER_RIG) $(CNPG_RIG) $(IMAGES)/ha-sidecar-ordinary.tar $(BIN)/helm3 $(BIN)/vcenter $(BIN)/snapshot-controller $(BIN)/gotestsum ## What depends on a kubelet, on real ones; TESTFLAGS="-run TestX" (root, Debian)
	CGO_ENABLED=0 $(call report,real,testname) $(REAL_TAG) -vet=off -count=1 -parallel 3 -timeout 90m ./test/suites/real $(TESTFLAGS)

.PHONY: test-chaos
test-chaos: kubelet $(REAL_RIG) ## 20 random faults under PostgreSQL on real kubelets; TESTFLAGS="-faults=4 -seed=7" (root, Debian)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -timeout 3h -run RandomFaults ./test/suites/durability $(TESTFLAGS)

.PHONY: bench-power
bench-power: newest-kubelet $(REAL_RIG) $(POWER_RIG) ## Measure 10 failovers of PostgreSQL in each case, 2 h; CASES='hung|exited|off|silent|quick-status|short-lease' TESTFLAGS="-runs=3 -parallel=2" (root, Debian)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -parallel 1 -timeout 6h -run 'TimeToTheNextCommit/($(CASES))' ./test/suites/durability $(TESTFLAGS)

.PHONY: bench-three-machines
bench-three-machines: kubelet $(REAL_RIG) $(IMAGES)/csi-provisioner.tar $(IMAGES)/csi-attacher.tar ## Measure 10 power cuts in each case on three machines that also run the control plane; CASES='cluster-lease|sidecar-lease|cluster-defaults|sidecar-defaults' TESTFLAGS="-runs=12 -parallel=2" (root, Debian, micromamba)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -parallel 1 -timeout 6h -run 'PowerCutsOnThreeMachines/($(CASES))' ./test/suites/durability $(TESTFLAGS)

.PHONY: bench-cnpg
bench-cnpg: kubelet $(REAL_RIG) $(CNPG_RIG) ## Measure CloudNativePG through six faults, 20 min; TESTFLAGS="-without-ha-sidecar -rounds=3" CASES=partition (root, Debian)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -timeout 3h -run 'CloudNativePG/($(CASES))' ./test/suites/real $(TESTFLAGS)

.PHONY: bench-rack
bench-rack: $(RIG) $(UPSTREAM) fence-agents ## Measure a lost rack against one node, and a full node against a script, on virtual nodes, 30 min; CASES='rack|full' TESTFLAGS=-pairs=1 (root, /dev/fuse)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -parallel 1 -timeout 3h -run 'TimeUntilAllPodsWrite/($(CASES))' ./test/suites/durability $(TESTFLAGS)

VERSIONS ?= 1.31 1.32 1.33 1.34 $(NEWEST_K8S)
.PHONY: test-versions
test-versions: $(RIG_PROGRAMS) $(REAL_RIG) $(UPSTREAM) $(BIN)/mockdriver $(BIN)/gotestsum mkfs fence-agents ## The main flows on Kubernetes 1.31 to 1.34 and 1.37; VERSIONS=1.32 picks some (root, Debian, micromamba)
	@unset LOCALCLUSTER_PROGRAMS; trap 'exit 130' INT; failed=; for version in $(or $(VERSIONS),$(error VERSIONS is empty: name some, or leave it out)); do \
		GO=$(GO) ./hack/kubernetes.sh $$version $(NEWEST_K8S) kubelet && $(BIN)/kubernetes/kubelet --version && \
		CGO_ENABLED=0 $(call report,versions,pkgname-and-test-fails) $(REAL_TAG) -p 3 $(call listed,test/smoke.txt test/suites/real/smoke.txt) || failed+=" $$version"; \
	done; [ -z "$$failed" ] || { echo "failed on Kubernetes$$failed"; exit 1; }
