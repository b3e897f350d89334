##@ On real storage
# Each part needs all of a small machine, also under make -j.
.PHONY: test-storage
test-storage: ## The fences on real storage: test-ceph, test-ceph-kernel, then test-iscsi (root, Debian 12)
	@$(MAKE) --no-print-directory test-ceph
	@$(MAKE) --no-print-directory test-ceph-kernel
	@$(MAKE) --no-print-directory test-iscsi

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

.PHONY: test-ceph
test-ceph: kubelet $(REAL_RIG) $(CEPH_RIG) $(RELEASE:%=$(IMAGES)/released-%.tar) ## The network fence under PostgreSQL on real Ceph, 1 h; TESTFLAGS="-run HostNetwork/Random -faults=3 -seed=7"; RELEASE=COMMIT tests that release (root, Debian 12)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -timeout 8h ./test/suites/ceph -release=$(RELEASE) $(TESTFLAGS)

$(BIN)/cephnodeinit: $(GOSRC)
	@CGO_ENABLED=0 GO=$(GO) ./hack/build.sh $@ -o $@ ./test/kit/cephnode/cephnodeinit

.PHONY: test-ceph-kernel
test-ceph-kernel: $(addprefix $(BIN)/,kernels/complete debian-ceph cephnodeinit ha-sidecar) ## The network fence under the kernel's RBD and CephFS clients, in QEMU, 5 min; TESTFLAGS="-run LostPath -msgr1" KERNEL=6.12 (root, /dev/net/tun, Debian 12)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -parallel 2 -timeout 3h ./test/suites/cephkernel $(KERNEL:%=-kernel=%) $(TESTFLAGS)

include hack/iscsi.mk
