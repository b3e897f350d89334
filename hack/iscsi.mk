$(BIN)/saninit: $(GOSRC)
	@CGO_ENABLED=0 GO=$(GO) ./hack/build.sh $@ -o $@ ./test/kit/san/saninit

$(BIN)/released/%/kubectl-ha_sidecar: hack/released.sh
	@GO=$(GO) ./hack/released.sh $*
	@cd $(@D)/source && CGO_ENABLED=0 GO=$(GO) $(CURDIR)/hack/build.sh "the plugin of $*" -o ../$(@F) ./cmd/$(@F)

ISCSI_RIG := $(addprefix $(BIN)/,kernels/complete saninit ha-sidecar kubectl-ha_sidecar virtualnode localcluster helm writer) $(UPSTREAM)

.PHONY: test-iscsi
test-iscsi: kubernetes $(ISCSI_RIG) $(RELEASE:%=$(BIN)/released/%/kubectl-ha_sidecar) ## The detach and unpublish fences on iSCSI with multipath, in QEMU, 20 min; TESTFLAGS="-run EachVendor" KERNEL=6.12; RELEASE=COMMIT tests that release (root, /dev/fuse, Debian 12)
	CGO_ENABLED=0 $(GO) test $(REAL_TAG) -vet=off -v -count=1 -parallel 2 -timeout 3h ./test/suites/iscsi -release=$(RELEASE) $(KERNEL:%=-kernel=%) $(TESTFLAGS)
