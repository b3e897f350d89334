//go:build integration

// Package chart tests what the Helm chart renders, and what it refuses to
// render. Nearly all of its time goes to single runs of helm, so the tests are parallel, except those that set a
// variable of the environment, and most that start a control plane.
package chart

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
)

// Values that ha-sidecar would reject, or lack the roles for, fail before anything is installed.
func TestBadValuesAreRefused(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		values []string
		want   string
	}{
		"no name":                 {driver[1:], "driver.name is required"},
		"an invalid name":         {append([]string{"driver.name=csi example"}, driver[1:]...), "does not match pattern"},
		"no repository":           {driver[:1], "driver.image.repository is required"},
		"no tag":                  {driver[:2], "driver.image.tag or driver.image.digest is required"},
		"no image of ours":        {driver[:3], "image is required: ha-sidecar's image"},
		"half of the nodes":       {with("failover.maxFailingNodes=50%"), "less than half"},
		"a short grace period":    {with("terminationGracePeriodSeconds=29"), "at least 30"},
		"a long drain":            {with("sidecar.extraArgs={--drain-timeout=1m}"), "at least 70"},
		"capacity not published":  {with("driver.storageCapacity=true"), "needs provisioner.capacity=true"},
		"csi-addons for nothing":  {with("driver.addonsSocketName=a.sock"), "needs failover.fence=network"},
		"addresses for nothing":   {with("failover.fenceAddresses={InternalIP}"), "needs failover.fence=network"},
		"an address of no node":   {with("failover.fence=network", "failover.fenceAddresses={10.0.0.1}"), "one NODE=ADDRESS in each entry"},
		"an address with a port":  {with("failover.fence=network", "failover.fenceAddresses={n1=10.0.0.1:6789}"), "one NODE=ADDRESS in each entry"},
		"half an address":         {with("failover.fence=network", "failover.fenceAddresses={n1=10.0.0}"), "one NODE=ADDRESS in each entry"},
		"a numeric tag":           {with("driver.image.tag=1"), "want string"},
		"an unknown value":        {with("failover.moed=enforce"), "not allowed"},
		"an unknown mode":         {with("failover.mode=on"), "must be one of"},
		"an unknown scope":        {with("failover.scope=optin"), "must be one of"},
		"a silence and no fence":  {with("failover.nodeFailure=38s"), "failover.nodeFailure=38s needs failover.fence=detach"},
		"too short a silence":     {with("failover.nodeFailure=4900ms"), "failover.nodeFailure=4900ms: use at least 5s"},
		"a silence without unit":  {with("failover.nodeFailure=20"), "failover.nodeFailure=20: use notready, lease or a duration"},
		"a silence of zero":       {with("failover.nodeFailure=0"), "failover.nodeFailure=0: use notready, lease or a duration"},
		"a silence in words":      {with("failover.nodeFailure=5 sec"), "failover.nodeFailure=5 sec: use notready, lease or a duration"},
		"NotReady in capitals":    {with("failover.nodeFailure=NotReady"), "failover.nodeFailure=NotReady: use notready, lease or a duration"},
		"a lease and no fence":    {with("failover.nodeFailure=lease"), "needs failover.fence=detach"},
		"a share over 100%":       {with("failover.maxFailingNodes=101%"), "does not match pattern"},
		"no node may fail":        {with("failover.maxFailingNodes=0"), "minimum"},
		"a number for a time":     {with("health.interval=30"), "health.interval=30 is no duration: write a number with the unit ms, s, m or h, such as 60s"},
		"a word for a unit":       {with("failover.evictDeadline=1min"), "failover.evictDeadline=1min is no duration"},
		"a drain in two entries":  {with("sidecar.extraArgs={--drain-timeout,6m}"), "at least 370"},
		"a blank in a flag":       {with("sidecar.extraArgs={--default-fstype ext4}"), `one --flag=value in each entry, not "--default-fstype ext4"`},
		"a blank in the mode":     {with("sidecar.extraArgs={--failover-mode enforce}"), "set failover.mode instead"},
		"two flags in an entry":   {with("sidecar.extraArgs={--default-fstype=ext4 --v=5}"), "one --flag=value in each entry"},
		"a flag without dashes":   {with("sidecar.extraArgs={default-fstype=ext4}"), "one --flag=value in each entry"},
		"a vendor's endpoint":     {with("driver.args={--endpoint=unix:///csi/csi.sock}"), "has --endpoint=unix:///csi/csi.sock, but ha-sidecar connects to /run/csi/socket"},
		"another socket's name":   {with("driver.args={-endpoint,/run/csi/csi.sock}"), "but ha-sidecar connects to"},
		"a vendor's environment":  {with(`driver.env=[{"name":"CSI_ENDPOINT","value":"unix://csi/csi.sock"}]`), "but ha-sidecar connects to"},
		"two tags":                {with("driver.image.repository=driver:v2"), "driver.image.repository=driver:v2 names one version"},
		"a digest and a tag":      {with("driver.image.repository=driver@" + digest), "names one version, and driver.image.tag or digest another: set driver.image.repository=driver,"},
		"a short digest":          {with("sidecar.image.repository=ha-sidecar@sha256:01"), "is no image"},
		"a URL for an image":      {with("sidecar.image.repository=https://example.com/ha-sidecar"), "is no image"},
		"a ServiceMonitor":        {with("serviceMonitor.enabled=true"), "set monitoring.podMonitor.enabled=true"},
		"a label of the selector": {with(`podLabels.app\.kubernetes\.io/name=mine`), "podLabels has app.kubernetes.io/name"},
		"a mount of no volume":    {with(`driver.volumeMounts=[{"name":"a","mountPath":"/a"}]`), "driver.volumeMounts mounts a, which is not in volumes"},
		"cluster, no volume":      {cluster(`cluster.volumeMounts=[{"name":"a","mountPath":"/a"}]`), "cluster.volumeMounts mounts a, which is not in volumes"},
		"no interval":             {with("health.interval=0s"), "health.interval=0s: must be positive"},
		"no grace":                {with("failover.evictGraceMax=500ms"), "at least 1s"},
		"a short lease":           {with("leaderElection.leaseDuration=5s"), "longer, in whole seconds, than renewDeadline=12s"},
		"a lease cut to seconds":  {with("leaderElection.leaseDuration=12.9s"), "longer, in whole seconds, than renewDeadline=12s"},
		"a short renewal":         {with("leaderElection.renewDeadline=2.4s"), "1.2 times retryPeriod=2s"},
		"nothing runs":            {with("sidecar.controllers={-health,-failover,-provisioner,-attacher}"), "runs nothing"},
		"only a disabled resizer": {with("sidecar.controllers={resizer,-resizer}"), "runs nothing"},
		"two resizers":            {with(allControllers, `extraContainers=[{"name":"csi-resizer"}]`), "extraContainers has csi-resizer, which the resizer in sidecar.controllers replaces"},
		"two snapshotters":        {with(allControllers, `initContainers=[{"name":"s","image":"sig-storage/csi-snapshotter:v8"}]`), "initContainers has s, which the snapshotter in"},
		"failover alone":          {with("sidecar.controllers={failover}"), "failover needs health"},
		"enforce, no failover":    {with("failover.mode=enforce", "sidecar.controllers={attacher}"), "enforce needs health, failover and attacher"},
		"enforce, no attacher":    {with("failover.mode=enforce", "sidecar.controllers={*,-attacher}"), "enforce needs health, failover and attacher"},
		"enforce, no election":    {with("failover.mode=enforce", "replicas=1", "sidecar.extraArgs={--leader-election=false}"), "two processes could act"},
		"two, no election":        {with("sidecar.extraArgs={--leader-election=false}"), "needs replicas=1"},
		"a mode by flag":          {with("sidecar.extraArgs={--failover_mode=enforce}"), "set failover.mode instead"},
		"capacity by flag":        {with("sidecar.extraArgs={--enable-capacity}"), "set provisioner.capacity instead"},
		"a socket by flag":        {with("sidecar.extraArgs={--csi-address=/csi/csi.sock}"), "set driver.socketName (the file name only) instead of --csi-address"},
		"a path for its name":     {with("driver.socketName=csi/csi.sock"), "does not match pattern"},
		"several by flag":         {with("sidecar.extraArgs={--enable-capacity,--v=5,--http-endpoint=:80}"), "set provisioner.capacity instead of --enable-capacity; set sidecar.httpPort instead of --http-endpoint"},
		"an account of no name":   {with("serviceAccount.create=false"), "needs serviceAccount.name"},
		"a port by flag":          {with("sidecar.extraArgs={--metrics-address=:8080}"), "set sidecar.httpPort instead"},
		"a namespace by flag":     {with("sidecar.extraArgs={--leader-election-namespace=kube-system}"), "install the release in the namespace"},
		"per node by flag":        {with("sidecar.extraArgs={--node-deployment}"), "set provisioner.nodeDeployment.enabled instead"},
		"per node, a health":      {perNode("sidecar.controllers={*,health}"), "remove health here, and run it once for the cluster"},
		"per node, an attacher":   {perNode("sidecar.controllers={provisioner,attacher}"), "remove attacher here, and run it once for the cluster"},
		"per node, a resizer":     {perNode(allControllers), "remove resizer here, and run it once for the cluster, in a second release with --set 'sidecar.controllers={*,-provisioner,resizer}'"},
		"per node, nothing runs":  {perNode("sidecar.controllers={*,-provisioner}"), "runs nothing with provisioner.nodeDeployment"},
		"per node, enforce":       {perNode("failover.mode=enforce"), "pods are moved by one ha-sidecar for the cluster"},
		"per node, an election":   {perNode("sidecar.extraArgs={--leader-election}"), "remove --leader-election: with provisioner.nodeDeployment"},
		"per node, a Deployment":  {perNode("provisioner.capacityOwnerLevel=2"), "use 0 (the Pod) or 1 (the DaemonSet)"},
		"per node, no wait":       {perNode("provisioner.nodeDeployment.baseDelay=0s"), "baseDelay=0s: must be positive"},
		"per node, a short wait":  {perNode("provisioner.nodeDeployment.maxDelay=19.9s"), "maxDelay=19.9s: must not be shorter than baseDelay=20s"},
		"per node, two at once":   {perNode("provisioner.nodeDeployment.maxSurge=1"), "not allowed"},
		"per node, no update":     {perNode("provisioner.nodeDeployment.maxUnavailable=0"), "minimum"},
		"a socket nowhere":        {perNode("provisioner.nodeDeployment.socketDir=csi"), "does not match pattern"},
		"a blank failover":        {with("failover=null"), "failover.evictDeadline has no value"},
		"half the monitor":        {with("nodeMonitor.enabled=true", "nodeMonitor.interval=null"), "--reset-then-reuse-values"},
		"cluster, no image":       {nil, "image is required: ha-sidecar's image"},
		"cluster, a word":         {with("cluster.enabled=no"), "want null or boolean"},
		"cluster, a driver":       {with("cluster.enabled=true"), "Remove driver.image.repository, driver.image.tag, driver.name: this release runs no driver"},
		"cluster, a fence":        {cluster("failover.fence=detach"), "Remove failover.fence: declare a fence for each StorageClass"},
		"cluster, roles alone":    {cluster("cluster.enabled=true", "deployment.create=false", "rbac.secretNamespaces={keys}"), "Remove rbac.secretNamespaces"},
		"cluster, a resizer":      {cluster(allControllers), "Remove sidecar.controllers: the driver's own sidecars provision, attach, resize"},
		"cluster, half":           {cluster("failover.maxFailingNodes=50%"), "less than half"},
		"cluster, a short lease":  {cluster("leaderElection.leaseDuration=5s"), "longer, in whole seconds"},
		"cluster, a mode flag":    {cluster("sidecar.extraArgs={--failover-mode=enforce}"), "set failover.mode instead"},
		"cluster, a power flag":   {cluster("sidecar.extraArgs={--power_config=/a}"), "set cluster.power.secretName instead"},
		"cluster, a driver flag":  {cluster("sidecar.extraArgs={--drivers=a}"), "set cluster.drivers instead"},
		"cluster, a fence flag":   {cluster("sidecar.extraArgs={--fence=network}"), "remove --fence: ha-sidecar cluster has no such flag"},
		"cluster, no election":    {cluster("replicas=1", "sidecar.extraArgs={--leader-election=false}"), "remove --leader-election:"},
		"cluster, a namespace":    {cluster("sidecar.extraArgs={--leader-election-namespace=a}"), "install the release in the namespace"},
		"drivers as a string":     {cluster("cluster.drivers=a.example.com"), "--set 'cluster.drivers={a.example.com}'"},
		"drivers in one entry":    {cluster(`cluster.drivers=["a,b"]`), `has "a,b": write one name in each entry`},
		"a wildcard for drivers":  {cluster("cluster.drivers={*}"), "For all drivers, leave the list empty"},
		"a blank driver":          {cluster("cluster.drivers={}"), "has an empty entry"},
		"a path for the Secret":   {cluster("cluster.power.secretName=ns/bmc"), "does not match pattern"},
		"an image as a string":    {cluster("cluster.power.image=agents:v1"), "want object"},
		"power, no cluster":       {with(powerSecret), "cluster.power.secretName needs cluster.enabled=true"},
		"power, cluster off":      {cluster("cluster.enabled=false", powerSecret), "cluster.power.secretName needs cluster.enabled=true"},
		"power, roles alone":      {with(powerSecret, "deployment.create=false"), "needs cluster.enabled=true"},
		"agents, no cluster":      {with("cluster.power.image.tag=v1"), "cluster.power.image needs cluster.enabled=true"},
		"drivers, no cluster":     {with("cluster.drivers={a}"), "cluster.drivers needs cluster.enabled=true"},
		"mounts, no cluster":      {with(`cluster.volumeMounts=[{"name":"a","mountPath":"/a"}]`), "cluster.volumeMounts needs cluster.enabled=true"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out, err := template(t, path(t), c.values...)
			if err == nil {
				t.Fatalf("it was rendered with %v", c.values)
			}
			if !strings.Contains(out, c.want) {
				t.Errorf("helm prints %q, want %q in it", out, c.want)
			}
		})
	}
}

func TestGoodValuesAreRendered(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		values []string
		want   string
	}{
		"a digest and no tag":      {[]string{driver[0], driver[1], driver[3], "driver.image.digest=" + digest}, "image: csi-example-driver@" + digest},
		"a tag in the repository":  {with("sidecar.image.repository=example.com:5000/ha:v3"), "image: example.com:5000/ha:v3\n"},
		"a port in it":             {with("sidecar.image.repository=example.com:5000/ha"), "image: example.com:5000/ha:" + appVersion + "\n"},
		"a digest in it":           {with("sidecar.image.repository=ha:v3@" + digest), "image: ha@" + digest + "\n"},
		"the same tag twice":       {with("driver.image.repository=driver:v1"), "image: driver:v1\n"},
		"a flag in two entries":    {with("sidecar.extraArgs={--default-fstype,ext4}"), "- --default-fstype\n            - ext4\n"},
		"the right endpoint":       {with("driver.args={--endpoint=unix:///run/csi/socket}"), "- --endpoint=unix:///run/csi/socket\n"},
		"an endpoint in a mount":   {with("driver.args={--endpoint=unix:///csi/socket}", `driver.volumeMounts=[{"name":"socket","mountPath":"/csi"}]`), "mountPath: /csi\n"},
		"the logs of ha-sidecar":   {with(), "kubectl.kubernetes.io/default-container: ha-sidecar\n"},
		"the logs of the driver":   {with(`podAnnotations.kubectl\.kubernetes\.io/default-container=driver`), "default-container: driver\n"},
		"a number of nodes":        {with("failover.maxFailingNodes=2"), "--max-failing-nodes=2"},
		"addresses to fence":       {with("failover.fence=network", "failover.fenceAddresses={InternalIP,n1=10.9.0.255,n1=fd00::1}"), `- "--fence-addresses=n1=fd00::1"`},
		"a blank nativeSidecar":    {with("driver.nativeSidecar=null"), "- restartPolicy: Always"},
		"a share of nodes":         {with("failover.maxFailingNodes=100%"), "--max-failing-nodes=100%"},
		"enforce":                  {with("failover.mode=enforce"), "--failover-mode=enforce"},
		"only what opts in":        {with("failover.scope=opt-in"), "- --failover-scope=opt-in\n"},
		"a blank scope":            {with("failover.scope=null"), "- --failover-scope=all\n"},
		"a duration of two units":  {with("leaderElection.leaseDuration=1m5s", "leaderElection.renewDeadline=1m"), "duration=1m5s"},
		"one without an election":  {with("replicas=1", "sidecar.extraArgs={--leader-election=false}"), "- --leader-election=false"},
		"the environment":          {with(`sidecar.env=[{"name":"OTEL_EXPORTER_OTLP_ENDPOINT","value":"http://otel:4317"}]`), "value: http://otel:4317"},
		"per node, no election":    {perNode("sidecar.extraArgs={--leader-election=false}"), "- --leader-election=false"},
		"the vendor's resizer":     {with("sidecar.controllers={*,snapshotter}", `extraContainers=[{"name":"csi-resizer"}]`), "name: csi-resizer\n"},
		"a snapshot-controller":    {with(allControllers, `extraContainers=[{"name":"c","image":"external-snapshotter/snapshot-controller:v8"}]`), "name: c\n"},
		"per node, all but some":   {perNode("sidecar.controllers={*,-attacher}"), "- --node-deployment\n"},
		"per node, with its set":   {perNode("provisioner.capacity=true", "provisioner.capacityOwnerLevel=1"), "- --capacity-ownerref-level=1\n"},
		"per node, with its Pod":   {perNode("provisioner.capacity=true"), "- --capacity-ownerref-level=0\n"},
		"with its Deployment":      {with("provisioner.capacity=true"), "- --capacity-ownerref-level=2\n"},
		"with its Pod":             {with("provisioner.capacity=true", "provisioner.capacityOwnerLevel=0"), "- --capacity-ownerref-level=0\n"},
		"a flag that is a value":   {with("sidecar.extraArgs={--timeout=60s}"), "- --v=2\n            - --timeout=60s\n"},
		"a socket's name":          {with("driver.socketName=csi.sock"), "- --csi-address=/run/csi/csi.sock\n"},
		"the same for the driver":  {with("driver.socketName=csi.sock"), `value: "unix:///run/csi/csi.sock"`},
		"a user like the driver's": {with("sidecar.runAsUser=0"), "readOnlyRootFilesystem: true\n            runAsNonRoot: false\n            runAsUser: 0\n"},
		"a container more":         {with(`extraContainers=[{"name":"registrar","image":"registrar:v1"}]`), "image: registrar:v1"},
		"a share of nodes anew":    {perNode("provisioner.nodeDeployment.maxUnavailable=10%"), "maxUnavailable: 10%\n"},
		"a socket elsewhere":       {perNode("provisioner.nodeDeployment.socketDir=/srv/csi"), "path: /srv/csi\n"},
		"nothing is attached":      {with("driver.createCSIDriver=true", "driver.attachRequired=false"), "attachRequired: false\n"},
		"capitals in the name":     {append([]string{"driver.name=CSI.example.com"}, driver[1:]...), "- external-attacher-leader-csi-example-com"},
		"cluster, enforce":         {cluster("failover.mode=enforce"), "- --failover-mode=enforce\n"},
		"blanks around drivers":    {cluster("cluster.drivers={a.example.com, B.example.com }"), "- --drivers=a.example.com,B.example.com\n"},
		"drivers reset":            {cluster("cluster.drivers=null"), "- cluster\n            - --http-endpoint"},
		"drivers emptied":          {cluster("cluster.drivers="), "- cluster\n            - --http-endpoint"},
		"a number for the Secret":  {cluster("cluster.power.secretName=1e3"), `secretName: "1e3"`},
		"cluster, a toleration":    {cluster(`tolerations=[{"key":"mine"}]`), "- key: mine\n        - effect: NoSchedule\n          key: fenced.ha-sidecar.io/cluster\n"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out, err := template(t, path(t), c.values...)
			if err != nil || !strings.Contains(out, c.want) {
				t.Errorf("%v; %q is not in\n%s", err, c.want, out)
			}
		})
	}
}

// A parent chart gets the container, the ServiceAccount name and the roles.
func TestASubchartGivesItsContainer(t *testing.T) {
	t.Parallel()
	parent := parentChart(t, "")
	out, err := template(t, parent)
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, want := range []string{
		"image: ha-sidecar:" + appVersion + "\n", "serviceAccountName: csi-ha-sidecar\n", "path: /readyz", "kind: ServiceAccount\n",
		"name: csi-example:csi-ha-sidecar-hacontroller\n", "- --failover-mode=observe\n",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is missing", want)
		}
	}
	for _, not := range []string{"kind: Deployment", "kind: PodDisruptionBudget"} {
		if strings.Contains(out, not) {
			t.Errorf("there is a %s", not)
		}
	}
	mounts := "- {name: socket-dir, mountPath: /run/csi}\n"
	if out, err := template(t, parent, "ha-sidecar.driver.socketVolume=socket-dir"); err != nil || !strings.Contains(out, mounts) {
		t.Errorf("%v; %q is not in\n%s", err, mounts, out)
	}
	if out, err := template(t, parent, "ha-sidecar.failover.mode=enforce", "ha-sidecar.sidecar.controllers={attacher}"); err == nil {
		t.Errorf("bad values were rendered: %s", out)
	}
}

// The node monitor has the privileges that its probes need, and no more.
func TestNodeMonitorPrivileges(t *testing.T) {
	t.Parallel()
	privileges := []string{"privileged: true", "mountPath: /dev, readOnly: true", "mountPath: /sys, readOnly: true", "DAC_OVERRIDE"}
	for values, want := range map[string][]string{
		"nodeMonitor.readDevices=true":                              privileges[:3],
		"nodeMonitor.readDevices=false":                             {"DAC_OVERRIDE"},
		"nodeMonitor.readDevices=false,nodeMonitor.writeProbe=true": {"DAC_OVERRIDE"},
	} {
		out, err := template(t, path(t), with("nodeMonitor.enabled=true", values)...)
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if got := slices.DeleteFunc(slices.Clone(privileges), func(p string) bool { return !strings.Contains(out, p) }); !slices.Equal(got, want) {
			t.Errorf("with %s it has %q, want %q", values, got, want)
		}
	}
}

// The snippet of docs/sidecar/failover.md renders in a driver's own chart, unless the monitor could not work.
func TestASubchartGivesTheNodeMonitor(t *testing.T) {
	t.Parallel()
	parent := parentChart(t, "  nodeMonitor: {enabled: true, createDaemonSet: false, serviceAccountName: my-node}\n")
	page, err := os.ReadFile("../../../docs/sidecar/failover.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## The node monitor\n")
	_, snippet, _ := strings.Cut(section, "```yaml\n")
	snippet, _, _ = strings.Cut(snippet, "```")
	must(t, os.WriteFile(filepath.Join(parent, "templates/controller.yaml"), []byte("kind: Pod\n"+snippet), 0o600))
	for value, want := range map[string]string{
		"kubeletDir=/data/kubelet/":                   "--kubelet-dir=/data/kubelet\n",
		"driverSocket=unix:///var/lib/kubelet/a.sock": "--csi-address=unix:///var/lib/kubelet/a.sock\n",
		"driverSocket=plugins/a.sock":                 "must be a full path",
		"enabled=false":                               "needs nodeMonitor.enabled=true",
		"createDaemonSet=true":                        "so that a node has one monitor",
		"serviceAccountName=":                         "needs nodeMonitor.serviceAccountName",
	} {
		if out, _ := template(t, parent, "ha-sidecar.nodeMonitor."+value); !strings.Contains(out, want) {
			t.Errorf("with %s, %q is not in\n%s", value, want, out)
		}
	}
}

func podOf(t *testing.T, values ...string) v1.PodSpec {
	t.Helper()
	var deployment appsv1.Deployment
	read(t, render(t, path(t), with(values...)...), "Deployment", &deployment)
	return deployment.Spec.Template.Spec
}

// Some clusters admit the system priority classes only in kube-system.
func TestSystemPriorityOnlyInKubeSystem(t *testing.T) {
	t.Parallel()
	if class := podOf(t).PriorityClassName; class != "" {
		t.Errorf("priorityClassName is %s in the namespace csi-example", class)
	}
	if class := podOf(t, "priorityClassName=mine").PriorityClassName; class != "mine" {
		t.Errorf("priorityClassName is %q, want the one that was asked for", class)
	}
	out, err := templateIn(t, "kube-system", path(t), driver...)
	if err != nil || !strings.Contains(out, "priorityClassName: system-cluster-critical\n") {
		t.Errorf("%v; no priority in kube-system:\n%s", err, out)
	}
}

// With storageCapacity: true and a driver without GET_CAPACITY, no pod with a new volume is scheduled.
func TestStorageCapacityIsOptIn(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]bool{"driver.storageCapacity=false": false, "driver.storageCapacity=true": true} {
		var driver storagev1.CSIDriver
		read(t, render(t, path(t), with("driver.createCSIDriver=true", "provisioner.capacity=true", value)...), "CSIDriver", &driver)
		if got := driver.Spec.StorageCapacity != nil && *driver.Spec.StorageCapacity; got != want {
			t.Errorf("storageCapacity is %v with %s", got, value)
		}
	}
}

// The kubelet does not start a container as user 0 if it or its pod has runAsNonRoot.
func TestUserZeroClearsRunAsNonRoot(t *testing.T) {
	t.Parallel()
	pod := podOf(t, "driver.securityContext.runAsUser=0", "sidecar.runAsUser=0")
	for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
		if c.SecurityContext.RunAsNonRoot == nil || *c.SecurityContext.RunAsNonRoot {
			t.Errorf("container %s: runAsUser 0 with runAsNonRoot %v", c.Name, c.SecurityContext.RunAsNonRoot)
		}
	}
	if !*pod.SecurityContext.RunAsNonRoot {
		t.Error("other containers of the pod may run as root, too")
	}
	if pod := podOf(t, "podSecurityContext.runAsUser=0"); *pod.SecurityContext.RunAsNonRoot {
		t.Error("the pod has runAsUser 0 with runAsNonRoot")
	}
}

// Objects outside the release's namespace must not collide with those of another release.
func TestReleasesOfOneNameDoNotCollide(t *testing.T) {
	t.Parallel()
	owner := map[string]string{}
	for _, namespace := range []string{"ceph-rbd", "ceph-fs"} {
		out, err := templateIn(t, namespace, path(t), with("failover.mode=enforce", "rbac.secretNamespaces={keys}")...)
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		for _, obj := range parse(t, out) {
			id := obj.GetKind() + " " + obj.GetNamespace() + "/" + obj.GetName()
			if other := owner[id]; other != "" && other != namespace {
				t.Errorf("both releases create %s", id)
			}
			owner[id] = namespace
		}
	}
}

// A chart may have this one as a subchart under another name, and twice for two drivers.
func TestSubchartUnderAnAlias(t *testing.T) {
	t.Parallel()
	parent := parentChart(t, "")
	edit := func(file string, pairs ...string) {
		t.Helper()
		name := filepath.Join(parent, file)
		content, err := os.ReadFile(name)
		must(t, err)
		must(t, os.WriteFile(name, []byte(strings.NewReplacer(pairs...).Replace(string(content))), 0o600))
	}
	edit("Chart.yaml", `version: ">=0.1.0"`, `version: ">=0.1.0", alias: ha`)
	edit("values.yaml", "ha-sidecar:\n", "ha:\n")
	var pod v1.Pod
	read(t, render(t, parent), "Pod", &pod)
	if args := container(t, pod.Spec, "ha-sidecar").Args; !slices.Contains(args, "--failover-mode=observe") {
		t.Errorf("flags are %v", args)
	}
	if pod.Spec.ServiceAccountName != "csi-ha" {
		t.Errorf("the ServiceAccount is %q", pod.Spec.ServiceAccountName)
	}

	edit("Chart.yaml", `alias: ha}`, `alias: ha}, {name: ha-sidecar, version: ">=0.1.0", alias: other}`)
	edit("values.yaml", "ha:\n", "other: {deployment: {create: false}, driver: {name: other.example.com}, sidecar: {image: {repository: ha-sidecar}}}\nha:\n")
	if out, err := template(t, parent); err == nil || !strings.Contains(out, "ha, other are all ha-sidecar: name one") {
		t.Errorf("%v; helm prints %s", err, out)
	}
	edit("templates/controller.yaml", `" . `, `" (index .Subcharts "other") `)
	if out, err := template(t, parent); err != nil || !strings.Contains(out, "serviceAccountName: csi-other\n") {
		t.Errorf("%v; helm prints %s", err, out)
	}
}

func TestNamesResolveWithoutTheClustersDNS(t *testing.T) {
	t.Parallel()
	pod := podOf(t, "dnsPolicy=None", "dnsConfig.nameservers={192.0.2.53}", "hostAliases[0].ip=192.0.2.11", "hostAliases[0].hostnames={bmc-1}")
	if pod.DNSPolicy != v1.DNSNone || pod.DNSConfig == nil || len(pod.HostAliases) != 1 {
		t.Errorf("dnsPolicy is %s, dnsConfig %v, hostAliases %v", pod.DNSPolicy, pod.DNSConfig, pod.HostAliases)
	}
}

// An NFS driver's controller plugin mounts, over the node's network.
func TestControllerPluginThatMounts(t *testing.T) {
	t.Parallel()
	pod := podOf(t, "hostNetwork=true", "driver.securityContext.privileged=true", "driver.securityContext.allowPrivilegeEscalation=true",
		"driver.securityContext.capabilities=null", "driver.securityContext.runAsUser=0")
	if !pod.HostNetwork || pod.DNSPolicy != v1.DNSClusterFirstWithHostNet {
		t.Errorf("hostNetwork is %v, dnsPolicy %s", pod.HostNetwork, pod.DNSPolicy)
	}
	context := container(t, pod, "driver").SecurityContext
	if !*context.Privileged || *context.RunAsNonRoot || context.Capabilities != nil {
		t.Errorf("the driver's security context is %+v", context)
	}
}
