# The programs and images of Kubernetes' storage suite.
SUITE := $(BIN)/e2e.test
SUITE_MODULE := localcluster/go.mod localcluster/go.sum

$(SUITE): localcluster/e2e/e2e_test.go $(SUITE_MODULE)
	@echo "building Kubernetes' storage suite, which takes a few minutes the first time"
	@cd localcluster && CGO_ENABLED=0 $(GO) test -c -vet=off -ldflags '-s -w' -o ../$@ ./e2e

$(BIN)/ginkgo $(BIN)/agnhost: $(SUITE_MODULE)
	@cd localcluster && CGO_ENABLED=0 GO=$(GO) ../hack/build.sh $@ -ldflags '-s -w' -o ../$@ $$($(GO) list tool | grep '/$(@F)$$')
	@touch $@

REGISTRIES := test/suites/conformance/testdata/registries.yaml
# suite-names A|B gives mkimage the suite's names for these images.
suite-names = $$($(SUITE) -kube-test-repo-list=$(REGISTRIES) -list-images | sed -nE 's,^localhost/($(1)):,--name=&,p')

# The specs use busybox's shell, and nothing else of nginx.
$(IMAGES)/e2e.tar: $(BIN)/agnhost $(SUITE) $(REGISTRIES) hack/conformance.mk $(MKIMAGE)
	@$(mkimage) $(call suite-names,agnhost|busybox|nginx|pause) --entrypoint=/agnhost --cmd=pause $<=/agnhost $(BIN)/debian/usr/bin/busybox=/usr/bin/sh

# The specs use this image for GNU dd.
$(IMAGES)/e2e-gnu.tar: $(SUITE) $(REGISTRIES) hack/conformance.mk $(MKIMAGE)
	@$(mkimage) $(call suite-names,glibc-dns-testing) /usr/bin/dd
