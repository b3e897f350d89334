package initcmd

import (
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const confirmOff = "kubectl ha-sidecar confirm-off NODE"

const withoutAttachments = " Kubernetes replaces the pods of a Deployment or a Job after about 6 minutes, unless the claim is ReadWriteOncePod. " +
	"In enforce, ha-sidecar prevents that while the machine answers. A machine that is only cut off from the cluster can still be a second writer."

func (p *planner) checkClasses() {
	staysWithoutFence := "The pods of a hung or dead node stay until its machine is known to be off: stop it, and run " + confirmOff + "."
	if len(p.entries) > 0 {
		staysWithoutFence = "The pods of a hung or dead node need the power fence. If that gets no answer, they stay until you check the machine and run " + confirmOff + "."
	}

	nfsClasses := p.findNFSClasses()
	if nfsClasses.Len() > 0 {
		p.found = append(p.found, "The cluster has nfs: volumes. A pod whose mount goes stale is replaced, which needs no fence.")
		p.unprotected = append(p.unprotected, "An nfs: volume has no storage fence. "+staysWithoutFence+withoutAttachments)
	}

	var found, unprotected groups
	for _, class := range p.classes {
		driver := classfence.DriverOf(class)
		if nfsClasses.Has(class.Name) && !p.covers(driver) {
			continue
		}

		withoutFence := staysWithoutFence
		if !kube.AttachRequired(driver, p.csiDrivers[driver]) {
			withoutFence += withoutAttachments
		}

		declared, refusal := classfence.Declared(class, "", p.csiDrivers[driver])
		proposed, why := classfence.Propose(class, p.csiDrivers[driver])
		switch _, annotated := class.Annotations[classfence.Annotation]; {
		case !p.covers(driver):
			unprotected.add("provisioner "+driver+" has no CSIDriver, so its volumes are not covered.", class.Name)
		case catalog.DriverNamed(driver).Local:
			unprotected.add("the volumes are on the disks of one node, so their pods never move.", class.Name)
		case p.hasSidecar(driver):
			found.add("an ha-sidecar beside driver "+driver+" moves these pods already, and keeps doing so.", class.Name)
		case refusal != nil:
			unprotected.add(fmt.Sprintf("the annotation %s is refused: %v. %s", classfence.Annotation, refusal, withoutFence), class.Name)
		case declared != classfence.None:
			found.add(fmt.Sprintf("the annotation %s declares the %s fence already.", classfence.Annotation, declared), class.Name)

			// Only an installation has results, and its status asks for the tests that are still due.
			if len(p.installedIn()) == 0 {
				p.advice = append(p.advice, "The fence of StorageClass "+class.Name+" is not used before it has passed its test: "+testCommand(class, declared))
			}
		case annotated:
			unprotected.add("the annotation "+classfence.Annotation+" rules out a storage fence. "+withoutFence, class.Name)
		case proposed == classfence.None:
			unprotected.add("there is no storage fence, because "+why+". "+withoutFence, class.Name)
		default:
			found.add(fmt.Sprintf("the %s fence of driver %s is worth testing.", proposed, driver), class.Name)
			line := offer(scalar(class.Name), string(proposed)+",", sentence(why))
			line.command = testCommand(class, proposed)
			p.fences = append(p.fences, line)
		}
	}
	p.found = append(p.found, found.sentences("StorageClass")...)
	p.unprotected = append(p.unprotected, unprotected.sentences("StorageClass")...)
	if len(p.networkFenced()) > 0 {
		p.advice = append(p.advice, "Set up kubernetes-csi-addons as in docs/setup/ceph.md. The network fence cuts a node off from all of Ceph, so declare it for all classes of that Ceph cluster.")
	}
}

// checkDrivers advises on the drivers of the classes, each once.
func (p *planner) checkDrivers() {
	for _, class := range p.classes {
		if !p.covers(classfence.DriverOf(class)) {
			continue
		}
		for _, advice := range p.adviceFor(class) {
			if !slices.Contains(p.advice, advice) {
				p.advice = append(p.advice, advice)
			}
		}
	}
}

func (p *planner) adviceFor(class *storagev1.StorageClass) (advice []string) {
	driver := classfence.DriverOf(class)
	known := catalog.DriverNamed(driver)
	proposed, _ := classfence.Propose(class, p.csiDrivers[driver])
	if proposed == classfence.Detach && known.MayMapLUNs() {
		advice = append(advice, "With iSCSI or Fibre Channel, set recheck_wwid yes in each node's multipath.conf before you test a fence. "+
			"Otherwise a fenced mount can overwrite the next volume that gets its LUN.")
	}
	if proposed == classfence.Detach && known.SpansBackends {
		advice = append(advice, "A StorageClass of driver "+driver+" can span several backends, and a fence test proves only the one that its volume is on. "+
			"Repeat the test until status asks for no other.")
	}
	// Any other driver gets a step that changes its attacher.
	if proposed == classfence.Detach && known.MayAttachAgain(true) && p.isManaged(driver) {
		advice = append(advice, "Pods may stay if a failed node also ran the active attacher of driver "+driver+", because a frozen attacher could undo the detach fence. "+
			"If status forecasts that, "+move.AttacherMayThaw.Forecast().Remedy+".")
	}
	if version, ok := p.rookVersions[driver]; ok {
		advice = append(advice, version.advice())
	}
	// The survey's problem names the setting of a storage that has one.
	if known.OnNodes && known.TolerationSetting == "" {
		advice = append(advice, "If the storage runs on these nodes, give its daemons the toleration {key: "+hold.Taint(volume.ClusterName).Key+", operator: Exists}, so that they can start on a held node.")
	}
	if known.Loses != "" && len(p.entries) > 0 {
		advice = append(advice, "The power fence does not switch off a silent machine that writes a volume of "+known.Title+", because that would lose "+known.Loses+". "+
			"Its pods stay. To accept that loss, annotate the StorageClass ha-sidecar.io/allow-lost-writes=true.")
	}
	if proposed == classfence.Network {
		advice = append(advice, "With Rook, that toleration belongs in the CephCluster's placement. deploy/recipes/rook-cluster/ceph-cluster.yaml is the patch.")
	}
	if catalog.SyncsFalsely(driver, class.Parameters) && class.Annotations[volume.AnnotationAllowLostWrites] != "true" {
		row := move.FenceLosesWrites.Row()
		advice = append(advice, "The network fence is not set while "+row.Meaning+". "+sentence(row.Remedy))
	}
	if known.Loses != "" {
		advice = append(advice, known.OwnFailover+" may be all that moves a pod after a pulled cord, but it can lose "+known.Loses+". To accept that, "+known.TurnOn+".")
	} else if known.OwnFailover != "" {
		advice = append(advice, "If you use "+known.OwnFailover+", keep it on. It may be all that moves a pod after a pulled cord, and ha-sidecar works beside it.")
	}
	if known.VendorFailover != "" {
		advice = append(advice, known.VendorFailover+" can also move a pod off a dead node. ha-sidecar is untested beside it, so give each pod to only one of the two.")
	}
	if sidecar := p.sidecarAdvice(driver); sidecar != "" {
		advice = append(advice, sidecar)
	}
	return advice
}

// mayUseDetach reports whether the detach fence is declared for a class, or is proposed for it.
func (c *cluster) mayUseDetach(class *storagev1.StorageClass) bool {
	driver := c.csiDrivers[classfence.DriverOf(class)]
	if _, annotated := class.Annotations[classfence.Annotation]; annotated {
		declared, _ := classfence.Declared(class, "", driver) // None if it is refused
		return declared == classfence.Detach
	}

	proposed, _ := classfence.Propose(class, driver)
	return proposed == classfence.Detach
}

func testCommand(class *storagev1.StorageClass, kind classfence.Kind) string {
	return fmt.Sprintf("kubectl ha-sidecar fence test %s --fence=%s", release.ShellWord(class.Name), kind)
}

// checkPods finds what shows without a forecast. Placement and opt-outs are left to status.
func (p *planner) checkPods() {
	var unprotected groups
	for _, pod := range p.pods {
		if claims := p.claimsOf(pod); len(claims) > 0 {
			unprotected.add(p.findObstacle(pod, claims), move.PodName(pod))
		}
		if p.reader.FateOf(pod).SecondWriter {
			unprotected.add(secondWriterWarning(), move.PodName(pod))
		}
	}
	for _, name := range p.keptByBudgets {
		unprotected.add("a disruption budget denies the eviction after a lost path to a volume. See failover.overridePDB in "+valuesFile+".", name)
	}
	p.unprotected = append(p.unprotected, unprotected.sentences("Pod")...)
}

func secondWriterWarning() string {
	row := move.SecondWriter.Forecast()
	return "if its machine answered nothing but still ran, and no fence stopped it in time, " + row.Meaning + "; " + row.Remedy + "."
}

// findObstacle returns the gravest one, or "".
func (p *planner) findObstacle(pod *v1.Pod, claims []move.Claim) string {
	switch owner := move.CheckOwner(pod).Reason; {
	case p.knows("nodes") && !p.hasOtherNode(pod, claims):
		return "no other node can use the volume, which is local or in a zone with one node."
	case !slices.ContainsFunc(claims, func(c move.Claim) bool { return c.Ours }):
		return "no volume is an nfs: volume, or belongs to a driver with a CSIDriver."
	case owner == move.Ownerless:
		return "no controller would create a successor. If an operator does, annotate the pod " + volume.AnnotationAllowOwnerless + "=true."
	case owner != "":
		return "static pods and those of a DaemonSet belong to their node."
	case p.reader.WorstDiskRiskOf(pod) != move.NoDiskRisk:
		return "a volume has a disk filesystem that Kubernetes would mount on a second node, which ruins it. See docs/concepts/pods-that-stay.md#shared-disks."
	case move.Unfenced(pod, claims) != "":
		return "no storage fence covers one of the writable volumes, such as a hostPath, so a move off a dead node needs the machine to be off."
	}
	return ""
}

// hasOtherNode goes by the node affinity of the volumes alone.
func (p *planner) hasOtherNode(pod *v1.Pod, claims []move.Claim) bool {
	var selectors []*v1.NodeSelector
	var required []*nodeaffinity.LazyErrorNodeSelector
	for _, claim := range claims {
		if affinity := claim.PV.Spec.NodeAffinity; affinity != nil && affinity.Required != nil {
			selectors = append(selectors, affinity.Required)
			required = append(required, nodeaffinity.NewLazyErrorNodeSelector(affinity.Required))
		}
	}

	return len(required) == 0 || slices.ContainsFunc(p.hosts.candidates(selectors), func(node *v1.Node) bool {
		excludes := func(s *nodeaffinity.LazyErrorNodeSelector) bool {
			matches, _ := s.Match(node) // an invalid term matches no node
			return !matches
		}
		return node.Name != pod.Spec.NodeName && !slices.ContainsFunc(required, excludes)
	})
}
