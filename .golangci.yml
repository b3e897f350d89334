version: "2"
run:
  timeout: 20m
  build-tags: [integration, real]
linters:
  default: none
  enable:
    - asciicheck
    - bidichk
    - bodyclose
    - copyloopvar
    - depguard
    - durationcheck
    - errcheck
    - errorlint
    - forbidigo
    - funlen
    - gocyclo
    - gosec
    - govet
    - ineffassign
    - misspell
    - nilerr
    - noctx
    - nolintlint
    - revive
    - staticcheck
    - unconvert
    - unused
    - usetesting
    - wastedassign
  settings:
    funlen: {lines: 75, statements: -1, ignore-comments: true}
    gocyclo: {min-complexity: 22}
    gosec:
      excludes: [G115, G204, G404, G301, G302, G304, G306, G703, G704]
    revive:
      rules:
        - {name: exported, arguments: [disableStutteringCheck]}
        - {name: package-comments}
        - {name: context-as-argument}
        - {name: error-naming}
        - {name: error-return}
        - {name: receiver-naming}
        - {name: unused-parameter}
    misspell:
      ignore-rules: [exportfs]
    usetesting:
      os-mkdir-temp: false # unix sockets need short paths
    forbidigo:
      forbid:
        - {pattern: '^os\.Exit$', msg: "only main exits"}
        - {pattern: '^klog\.(Fatal|Exit|FlushAndExit).*$', msg: "return the error"}
        - {pattern: '^context\.(Background|TODO)$', msg: "use the caller's context"}
        - {pattern: '^time\.Sleep$', msg: "wait for the event"}
        - {pattern: '^v1\.(NodeReady|TaintNodeOutOfService)$', pkg: '^k8s\.io/api/core/v1$', msg: "ask internal/node/nodestate"}
        - {pattern: '^v1\.LeaseSpec\.RenewTime$', msg: "ask internal/node/nodestate"}
        - {pattern: '^volume\.(PowerTaintValue|OutOfServiceValue)$', msg: "ask internal/node/nodestate"}
        - {pattern: '^volume\.(ScopeKey|AnnotationNetworkFilesystem)$', msg: "ask move.Reader"}
        - {pattern: '^move\.(NamesDiskFilesystem|LooksLikeSharedDisk)$', msg: "ask move.Reader"}
        - {pattern: '^move\.Reader\.CheckScope$', msg: "ask Covers whether a pod is covered"}
        - {pattern: '^move\.Reader\.CheckTerminatingVolumes$', msg: "ask VetoesOn what keeps a node from being fenced"}
        - {pattern: '^v1\.CSIDriverSpec\.AttachRequired$', msg: "ask kube.AttachRequired"}
        - {pattern: '^v1\.(PodRunning|PodReady)$', pkg: '^k8s\.io/api/core/v1$', msg: "ask move how far the successor is"}
        - {pattern: '^(intstr\.(GetScaledValueFromIntOrPercent|GetValueFromIntOrPercent|IntOrString\.(IntValue|IntVal|StrVal))|(budget\.Domain|status\.Breaker)\.(Limit|SilentLimit))$', msg: "ask internal/moving/budget for the limit"}
        - {pattern: '^(classfence\.(Detach|Network)|status\.PowerFence|volume\.(AnnotationPowerFence|NetworkFenceKey|NetworkFenceOf))$', msg: "ask what a fence does, and not which kind it is"}
      analyze-types: true
    depguard:
      rules:
        vocabulary:
          files: ["**/pkg/volume/*.go", "**/pkg/status/*.go", "!$test"]
          list-mode: strict
          allow: [$gostd, k8s.io/api, k8s.io/apimachinery, github.com/ha-sidecar/ha-sidecar/pkg/volume]
        planner:
          files: ["**/internal/plan/**", "!$test"]
          list-mode: lax
          deny:
            - {pkg: k8s.io/client-go, desc: "the planner is pure: it gets a Snapshot, and has no client and no informer"}
            - {pkg: github.com/ha-sidecar/ha-sidecar/internal/base/kubecache, desc: "the planner is pure: it gets a Snapshot, and has no client and no informer"}
        library:
          files: ["**/pkg/**", "!$test"]
          list-mode: lax
          deny:
            - {pkg: github.com/ha-sidecar/ha-sidecar/internal/base/kubecache, desc: &alpha "it names alpha fields, and pkg/ compiles with several versions of client-go"}
            - {pkg: github.com/ha-sidecar/ha-sidecar/internal/base/volumehealth, desc: *alpha}
        placement:
          files: ["**/internal/plan/placement/*.go", "!$test"]
          list-mode: strict
          allow: [$gostd, k8s.io/api, k8s.io/apimachinery, k8s.io/component-helpers, k8s.io/csi-translation-lib, k8s.io/utils, github.com/go-logr/logr]
        product:
          files: ["**/cmd/ha-sidecar/**", "**/cmd/kubectl-ha_sidecar/**", "**/pkg/**", "**/internal/**", "!**/localcluster/**", "!**/test/**/internal/**", "!$test"]
          list-mode: lax
          deny:
            - {pkg: github.com/ha-sidecar/ha-sidecar/test, desc: "only tests, cmd/simdriver and cmd/virtualnode import test/"}
        # Covers internal/ and every package in pkg/, including new ones.
        controllers: &controllers
          files: ["**/pkg/**", "**/internal/**", "!**/localcluster/**", "!$test",
                  "!**/pkg/attach/**", "!**/pkg/kri/**", "!**/pkg/provisioner/**", "!**/internal/controller/capacity/**", "!**/internal/controller/nodedeployment/**", "!**/internal/controller/failover/**"]
          list-mode: lax
          allow: [&volume github.com/ha-sidecar/ha-sidecar/pkg/volume, &status github.com/ha-sidecar/ha-sidecar/pkg/status]
          deny:
            - {pkg: github.com/ha-sidecar/ha-sidecar/pkg, desc: "only pkg/volume and pkg/status are shared; declare an interface and let app pass it in"}
            - {pkg: github.com/ha-sidecar/ha-sidecar/internal/controller, desc: "only cmd imports a controller; declare an interface and let app pass it in"}
            - {pkg: github.com/ha-sidecar/ha-sidecar/cmd, desc: "nothing imports cmd"}
        # The same rule for packages that also import their own subpackages.
        attach: {<<: *controllers, files: ["**/pkg/attach/**", "!$test"], allow: [*volume, github.com/ha-sidecar/ha-sidecar/pkg/attach]}
        kri: {<<: *controllers, files: ["**/pkg/kri/**", "!$test"], allow: [*volume, github.com/ha-sidecar/ha-sidecar/pkg/kri]}
        failover: {<<: *controllers, files: ["**/internal/controller/failover/**", "!$test"], allow: [*volume, *status, &cached github.com/ha-sidecar/ha-sidecar/internal/controller/failover/cached]}
        provisioner: {<<: *controllers, files: ["**/pkg/provisioner/**", "**/internal/controller/capacity/**", "**/internal/controller/nodedeployment/**", "!$test"], allow: [*volume, github.com/ha-sidecar/ha-sidecar/pkg/provisioner]}
        # A folder of internal/ imports only those before it in this list.
        base: &folder
          files: ["**/internal/base/**", "!$test"]
          allow: [&base github.com/ha-sidecar/ha-sidecar/internal/base/]
          list-mode: lax
          deny:
            - {pkg: github.com/ha-sidecar/ha-sidecar/internal, desc: "that folder is a higher one; see docs/development/architecture.md"}
        csi:
          <<: *folder
          files: ["**/internal/csi/**", "!$test"]
          allow: [*base, &csi github.com/ha-sidecar/ha-sidecar/internal/csi/]
        election:
          <<: *folder
          files: ["**/internal/election/**", "!$test"]
          allow: [*base, *csi, &election github.com/ha-sidecar/ha-sidecar/internal/election/]
        node:
          <<: *folder
          files: ["**/internal/node/**", "!$test"]
          allow: [*base, *csi, *election, &node github.com/ha-sidecar/ha-sidecar/internal/node/]
        moving:
          <<: *folder
          files: ["**/internal/moving/**", "!$test"]
          allow: [*base, *csi, *election, *node, &moving github.com/ha-sidecar/ha-sidecar/internal/moving/]
        fence:
          <<: *folder
          files: ["**/internal/fence/**", "!$test"]
          allow: [*base, *csi, *election, *node, *moving, &fence github.com/ha-sidecar/ha-sidecar/internal/fence/]
        plan:
          <<: *folder
          files: ["**/internal/plan/**", "!$test"]
          allow: [*base, *csi, *election, *node, *moving, *fence, &plan github.com/ha-sidecar/ha-sidecar/internal/plan]
        report:
          <<: *folder
          files: ["**/internal/report/**", "!$test"]
          allow: [*base, *csi, *election, *node, *moving, *fence, *plan, &report github.com/ha-sidecar/ha-sidecar/internal/report/]
        controller:
          <<: *folder
          files: ["**/internal/controller/**", "!$test"]
          allow: [*base, *csi, *election, *node, *moving, *fence, *plan, *report, *cached]
        caches:
          files: ["**/pkg/attach/cache/*.go", "**/pkg/attach/operationexecutor/*.go", "**/pkg/attach/types/*.go", "!$test"]
          list-mode: strict
          allow:
            - $gostd
            - k8s.io/api
            - k8s.io/apimachinery
            - k8s.io/utils/clock
            - github.com/ha-sidecar/ha-sidecar/pkg/volume
            - github.com/ha-sidecar/ha-sidecar/pkg/attach/operationexecutor
            - github.com/ha-sidecar/ha-sidecar/pkg/attach/types
        kubernetes:
          files: ["**/cmd/**", "**/pkg/**", "**/internal/**", "**/test/**", "!**/localcluster/**"]
          list-mode: lax
          deny:
            - {pkg: k8s.io/kubernetes, desc: "only localcluster and test/bench are built from Kubernetes"}
            - {pkg: k8s.io/apiserver, desc: "only localcluster and test/bench are built from Kubernetes"}
            - {pkg: sigs.k8s.io/controller-runtime, desc: "see docs/adr/0001"}
            - {pkg: sigs.k8s.io/sig-storage-lib-external-provisioner, desc: "pkg/provisioner replaces it"}
  exclusions:
    rules:
      - {path: _test\.go, linters: [funlen, gocyclo, gosec, noctx, bodyclose, errcheck]}
      - {path: _test\.go, linters: [forbidigo], text: "context|os.Exit"}
      # Only nodestate interprets Ready, a node's Lease and the taints of a machine that is off. Tests play Kubernetes.
      - {path: '^(internal/node/nodestate|test)/|_test\.go$', linters: [forbidigo], text: ask internal/node/nodestate}
      # These stand in for kube-controller-manager and the kubelet, which write the condition and the Lease.
      - {path: ^pkg/(nodecontroller|kri)/, linters: [forbidigo], text: NodeReady|RenewTime}
      # These read the Leases of leader election.
      - {path: '^internal/(election/(leader|attachers)/|election/coverage/leases\.go|report/dependency/networkfence\.go|fence/detachfence/leadership\.go|cli/initcmd/cluster\.go|cli/statuscmd/discover\.go)', linters: [forbidigo], text: RenewTime}
      # Only move decides about an opt-out and a shared disk. The others name, check or set an annotation, or sort volumes for a proof.
      - {path: '^(internal/moving/move|test)/|_test\.go$', linters: [forbidigo], text: ask move.Reader}
      - {path: '^(internal/controller/failover/handlers|internal/report/(survey/annotations|dependency/drivers)|internal/cli/(fencetest/(cleanup|scratch)|drill/workload)|internal/fence/classfence/sort)\.go$', linters: [forbidigo], text: ask move.Reader}
      # These three need the reason why a pod is not covered.
      - {path: '^(internal/moving/move/|internal/plan/podview\.go|internal/cli/confirmoff/preview\.go|internal/report/outage/down\.go)|_test\.go$', linters: [forbidigo], text: ask Covers}
      # The plan also asks whether one pod may move by itself.
      - {path: '^(internal/moving/move/|internal/plan/ways\.go)|_test\.go$', linters: [forbidigo], text: ask VetoesOn}
      # inject reads manifests, and kri plays the kubelet.
      - {path: '^(internal/base/kube(cache)?|internal/cli/inject|pkg/kri|test)/|_test\.go$', linters: [forbidigo], text: ask kube.AttachRequired}
      # hacontroller without a plan has no caches of claims and classes.
      - {path: ^pkg/hacontroller/rule\.go, linters: [forbidigo], text: LooksLikeSharedDisk}
      # The others ask about other pods: a sidecar, a webhook, the control plane, a mount that has not failed yet, or those that show a boot.
      - {path: '^(internal/(moving/move|base/kube(cache)?|cli/statuscmd|node/controlplane|report/dependency)|pkg/kri|test)/|^(internal/controller/(health/mounts|recreator/mark)|internal/node/nodestate/boot)\.go$|_test\.go$', linters: [forbidigo], text: how far the successor is}
      # Only budget turns a setting into a number of nodes. The others check its spelling or show the number, and kri reads ports.
      - {path: '^(internal/moving/budget|pkg/kri|test)/|^(internal/plan/(policy|publish)|internal/controller/failover/(debug|events|metrics)|internal/cli/statuscmd/(screen|checks))\.go$|_test\.go$', linters: [forbidigo], text: for the limit}
      # The fences, the row of each in app, and the format of the network fence's record.
      - {path: '^(internal/fence|internal/controller/(power|network)fence|test)/|^(cmd/ha-sidecar/app|pkg/volume)/[a-z]+fence\.go$|_test\.go$', linters: [forbidigo], text: which kind it is}
      # All other files that name a kind: the records on a Node, the way PowerFence of status, and init's advice.
      - {path: '^(pkg/hacontroller/fencers|internal/(plan/fences|moving/hold/fences|node/nodestate/powerrecord|report/(permissions/denial|dependency/check)|cli/(statuscmd/screenpods|drill/screen|initcmd/storage)))\.go$', linters: [forbidigo], text: which kind it is}
      # It declares the values.
      - {path: ^pkg/volume/names\.go, linters: [forbidigo], text: OutOfServiceValue}
      # Clusters still have objects with the API's deprecated fields, such as in-tree volumes.
      - {linters: [staticcheck], text: 'SA1019: \(?k8s\.io/api/'}
      # The name may be followed by a colon.
      - {linters: [revive], text: "should be of the form"}
      # Inside a synctest bubble, time.Sleep only advances the fake clock.
      - {path: "(internal/plan|internal/[a-z]+/[a-z]+|pkg/[a-z]+|test/kit/(virtualnode|hollow|csiclienttest)|test/suites/provisionmodel|test/suites/model)/.*_test\\.go", linters: [forbidigo], text: time}
      - {path: '^test/bench/(differential|track)/.*_test\.go$', linters: [forbidigo], text: time}
      # This module is built from Kubernetes.
      - {path: ^test/bench/, linters: [depguard], text: "from list 'kubernetes'"}
      # Servers on unix sockets and programs that outlive a call.
      - {path: "^(test/kit/(simdriver|testcluster|process|rig|csiclienttest))/", linters: [noctx]}
      # The gate is an integer in shared memory.
      - {path: test/kit/simdriver/gate/, linters: [gosec], text: G103}
      - {path: "^((agents/)?(cmd|test)/.*/main|tools/.*/main|localcluster/(.*/)?main)\\.go$", linters: [forbidigo]}
formatters:
  enable: [gofmt]
