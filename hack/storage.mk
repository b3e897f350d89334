# What the suites on real storage need: kernels, Ceph and an iSCSI target.
$(BIN)/kernels/complete: hack/kernels.sh
	@rm -rf $(@D) && ./hack/kernels.sh $(@D)

# The import leaves compiled modules, which Python cannot save in a read-only container.
$(BIN)/debian-ceph:
	@./hack/debian.sh $@ ceph-mon ceph-osd ceph-mgr ceph-mds ceph-fuse python3-fusepy dash coreutils busybox-static mount e2fsprogs
	@FUSE_LIBRARY_PATH=libfuse.so.2 chroot $@ python3 -c 'import argparse, ceph_argparse, ceph_daemon, cephfs, fusepy, rbd' || { rm -rf $@; exit 1; }

$(BIN)/cephdriver: $(GOSRC)
	@CGO_ENABLED=0 GO=$(GO) ./hack/build.sh $@ -o $@ ./test/kit/cephdriver

# Unlike csi-addons-sidecar, this is the whole upstream program, which runs only in a pod.
$(BIN)/csi-addons: $(addprefix test/bench/peers/csi-addons/,go.mod go.sum)
	@cd $(<D) && CGO_ENABLED=0 GO=$(GO) ../../../../hack/build.sh $@ -o ../../../../$@ github.com/csi-addons/kubernetes-csi-addons/sidecar

# A release's program, chart and plugin stay in bin/released.
$(IMAGES)/released-%.tar: hack/released.sh | $(MKIMAGE)
	@GO=$(GO) ./hack/released.sh $*
	@cd $(BIN)/released/$*/source && CGO_ENABLED=0 GO=$(GO) $(CURDIR)/hack/build.sh "the plugin of $*" -o ../kubectl-ha_sidecar ./cmd/kubectl-ha_sidecar
	@$(mkimage) --entrypoint=/ha-sidecar $(BIN)/released/$*/ha-sidecar=/ha-sidecar

CEPH_RIG := $(addprefix $(BIN)/,debian-ceph cephdriver writer csi-addons csi-addons-manager) $(UPSTREAM)

$(BIN)/cephnodeinit: $(GOSRC)
	@CGO_ENABLED=0 GO=$(GO) ./hack/build.sh $@ -o $@ ./test/kit/cephnode/cephnodeinit

$(BIN)/saninit: $(GOSRC)
	@CGO_ENABLED=0 GO=$(GO) ./hack/build.sh $@ -o $@ ./test/kit/san/saninit

# The system of the guests that run a real node.
$(BIN)/debian-systemd:
	@./hack/debian.sh $@ systemd dash coreutils findutils util-linux mount iproute2

$(BIN)/nodehostinit: $(GOSRC)
	@CGO_ENABLED=0 GO=$(GO) ./hack/build.sh $@ -o $@ ./test/kit/nodehost/nodehostinit

$(BIN)/released/%/kubectl-ha_sidecar: hack/released.sh
	@GO=$(GO) ./hack/released.sh $*
	@cd $(@D)/source && CGO_ENABLED=0 GO=$(GO) $(CURDIR)/hack/build.sh "the plugin of $*" -o ../$(@F) ./cmd/$(@F)

ISCSI_RIG := $(addprefix $(BIN)/,kernels/complete saninit ha-sidecar kubectl-ha_sidecar virtualnode localcluster helm writer) $(UPSTREAM)
