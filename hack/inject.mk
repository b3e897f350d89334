##@ With a driver that we did not write
$(BIN)/mockdriver: localcluster/mockdriver/main.go localcluster/go.mod
	@cd localcluster && CGO_ENABLED=0 GO=$(GO) ../hack/build.sh $@ -ldflags '-s -w' -o ../$@ ./mockdriver

e2e: $(BIN)/mockdriver

.PHONY: test-mockdriver
test-mockdriver: kubernetes $(RIG_PROGRAMS) $(UPSTREAM) $(BIN)/mockdriver $(BIN)/gotestsum ## The chart and inject with Kubernetes' mock driver, on a real control plane (root)
	CGO_ENABLED=0 $(call report,mockdriver,testname) $(TAG) -vet=off -count=1 -timeout 30m ./test/suites/mockdriver $(TESTFLAGS)
