package large

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"

	etcd "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/client-go/rest"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/bench/csidriver"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// MaxNodes is how many names of one length there are.
const MaxNodes = 100000

// NodeName returns the name of the node with the index, which is also the name of the node's StatefulSet.
func NodeName(i int) string { return fmt.Sprintf("n%05d", i) }

// populateFirstNode has Kubernetes and ha-sidecar run a StatefulSet on the first node, and take its snapshots.
func (c *Cluster) populateFirstNode(ctx context.Context, snapshots world.Snapshots) error {
	for _, name := range controllers {
		component, err := c.RunComponent(name, io.Discard)
		if err != nil {
			return err
		}
		defer component.Kill()
	}
	create, sets := metav1.CreateOptions{}, c.Admin.AppsV1().StatefulSets(metav1.NamespaceDefault)
	errDriver := world.Each(len(c.cfg.Drivers), func(i int) error {
		_, err := c.Admin.StorageV1().CSIDrivers().Create(ctx, &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: c.cfg.Drivers[i]}}, create)
		return err
	})
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "bench"}, Provisioner: Driver}
	_, errClass := c.Admin.StorageV1().StorageClasses().Create(ctx, class, create)
	// ha-sidecar reads the results in the namespace of its Leases. A second build has those in default.
	for _, namespace := range []string{metav1.NamespaceSystem, metav1.NamespaceDefault} {
		errClass = errors.Join(errClass, rig.StorePass(ctx, c.Admin, namespace, class, classfence.Detach))
	}
	_, errSet := sets.Create(ctx, statefulSet(NodeName(0)), create)
	if err := errors.Join(errDriver, errClass, errSet); err != nil {
		return err
	}
	log, err := os.Create(c.Path("logs", "first-node.log"))
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()
	sidecar, err := c.startSidecar(log)
	if err != nil {
		return err
	}
	defer sidecar.Kill()
	if err := world.Await(ctx, "the first pods run", func() (bool, error) {
		set, err := sets.Get(ctx, NodeName(0), metav1.GetOptions{})
		return err == nil && set.Status.ReadyReplicas == PodsPerNode, errors.Join(err, sidecar.Err())
	}); err != nil {
		return err
	}
	return errors.Join(c.snapshotFirstNode(ctx, snapshots), sidecar.Stop(stopTimeout))
}

// startSidecar starts the ha-sidecar that serves the first node.
func (c *Cluster) startSidecar(log io.Writer) (*process.Process, error) {
	path, err := rig.Program("ha-sidecar")
	if err != nil {
		return nil, err
	}

	args := []string{"--csi-address=" + c.Path("driver.sock"), "--kubeconfig=" + c.Kubeconfig()}
	return process.Start(process.Config{Path: path, Args: append(args, c.cfg.SidecarFlags...), Log: log})
}

// snapshotFirstNode runs snapshot-controller until the snapshots are ready.
func (c *Cluster) snapshotFirstNode(ctx context.Context, snapshots world.Snapshots) error {
	if c.cfg.Snapshots == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, world.AwaitTimeout)
	defer cancel()
	path, err := rig.Program("snapshot-controller")
	if err != nil {
		return err
	}
	controller, err := process.Start(process.Config{Path: path, Args: append([]string{"--kubeconfig=" + c.Kubeconfig()}, rig.NoRateLimit...)})
	if err != nil {
		return err
	}
	defer controller.Kill()
	tracker, err := snapshots.Track(ctx)
	if err != nil {
		return err
	}
	defer tracker.Stop()
	var claims []string
	for i := range c.cfg.Snapshots {
		claims = append(claims, fmt.Sprintf("data-%s-%d", NodeName(0), i))
	}
	if err := world.Each(len(claims), func(i int) error { return snapshots.Request(ctx, claims[i]) }); err != nil {
		return err
	}
	_, err = tracker.Await(ctx, claims, world.Ready)
	return errors.Join(err, controller.Err())
}

func statefulSet(name string) *appsv1.StatefulSet {
	labels := map[string]string{"app.kubernetes.io/name": "database", "app.kubernetes.io/instance": name}
	return &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: appsv1.StatefulSetSpec{
		Replicas: new(int32(PodsPerNode)), PodManagementPolicy: appsv1.ParallelPodManagement, Selector: &metav1.LabelSelector{MatchLabels: labels},
		Template: v1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: v1.PodSpec{Containers: []v1.Container{{
			Name: "database", Image: "database:1", VolumeMounts: []v1.VolumeMount{{Name: "data", MountPath: "/data"}},
			Resources: v1.ResourceRequirements{Requests: v1.ResourceList{v1.ResourceCPU: resource.MustParse("500m"), v1.ResourceMemory: resource.MustParse("1Gi")}},
		}}}},
		VolumeClaimTemplates: []v1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Name: "data"}, Spec: v1.PersistentVolumeClaimSpec{
			AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}, StorageClassName: new("bench"),
			Resources: v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: resource.MustParse("10Gi")}},
		}}},
	}}
}

// copyFirstNode copies the objects of the first node in etcd, as a backup is restored. Through
// the API server 50,000 volumes take a million writes.
func (c *Cluster) copyFirstNode(ctx context.Context, nodes int) (err error) {
	conn, err := c.dialEtcd(ctx)
	if err != nil {
		return fmt.Errorf("connecting to etcd: %w", err)
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	kv, objects := etcd.NewKVClient(conn), map[string]string{}
	for _, kind := range []string{
		"minions", "statefulsets", "pods", "persistentvolumeclaims", "persistentvolumes", "volumeattachments",
		"snapshot.storage.k8s.io/volumesnapshots", "snapshot.storage.k8s.io/volumesnapshotcontents",
	} {
		stored, err := kv.Range(ctx, &etcd.RangeRequest{Key: []byte("/registry/" + kind + "/"), RangeEnd: []byte("/registry/" + kind + "0")})
		if err != nil {
			return fmt.Errorf("reading %s: %w", kind, err)
		}
		for _, object := range stored.Kvs {
			objects[string(object.Key)] = string(object.Value)
		}
	}
	names := namesIn(objects)
	return world.Each(nodes-1, func(i int) error {
		rename := renamer(names, NodeName(i+1), c.driverOf(i+1))
		// No transaction: the API server needs a revision for each object.
		for key, value := range objects {
			if _, err := kv.Put(ctx, &etcd.PutRequest{Key: []byte(rename.Replace(key)), Value: []byte(rename.Replace(value))}); err != nil {
				return err
			}
		}
		return nil
	})
}

// tokenVolume begins the name of the volume that the API server adds to each pod.
const tokenVolume = "kube-api-access-"

var randomName = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|` + tokenVolume + `\w{5}`)

// namesIn finds UIDs and other random names.
func namesIn(objects map[string]string) map[string]bool {
	names := map[string]bool{}
	for _, value := range objects {
		for _, name := range randomName.FindAllString(value, -1) {
			names[name] = true
		}
	}
	return names
}

// renamer turns the objects of the first node into those of another. Each name keeps its length,
// so that encoded objects stay valid.
func renamer(names map[string]bool, node, driver string) *strings.Replacer {
	pairs := []string{NodeName(0), node, Driver, driver}
	for name := range names {
		if strings.HasPrefix(name, tokenVolume) {
			pairs = append(pairs, name, tokenVolume+rand.String(5))
			continue
		}
		uid := string(uuid.NewUUID())
		pairs = append(pairs, name, uid, attachmentName(name, Driver, NodeName(0)), attachmentName(uid, driver, node))
	}
	return strings.NewReplacer(pairs...)
}

func attachmentName(claimUID, driver, node string) string {
	return fmt.Sprintf("csi-%x", sha256.Sum256([]byte(csidriver.VolumeID("pvc-"+claimUID)+driver+node)))
}

var etcdServer = regexp.MustCompile(`etcd-servers\W+https://([\d.:]+)`)

// dialEtcd connects to the etcd of the bench's own cluster.
func (c *Cluster) dialEtcd(ctx context.Context) (*grpc.ClientConn, error) {
	flags, err := c.Admin.Discovery().RESTClient().Get().AbsPath("/flagz").SetHeader("Accept", "text/plain").DoRaw(ctx)
	address := etcdServer.FindSubmatch(flags)
	if address == nil {
		return nil, errors.Join(errors.New("/flagz of the API server has no --etcd-servers"), err)
	}
	config, err := rest.TLSConfigFor(&rest.Config{TLSClientConfig: rest.TLSClientConfig{
		CAFile: c.Path("cluster/pki/etcd-ca.crt"), CertFile: c.Path("cluster/pki/etcd-client.crt"), KeyFile: c.Path("cluster/pki/etcd-client.key"),
	}})
	if err != nil {
		return nil, err
	}
	return grpc.NewClient(string(address[1]), grpc.WithTransportCredentials(credentials.NewTLS(config)))
}
