package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// This file has the cloud's shutdown taint, which a machine also gets when it hibernates.

const ebs = "ebs.csi.aws.com"

// hibernate leaves a machine its mounts, which write again when it resumes. The cloud taints it once it is Unknown.
func (w *world) hibernate(node string) {
	w.each(isolate, node)
	w.run(monitorGrace + renewInterval)
	w.each(func(m *machine) { w.taintNode(m, stoppedTaint) }, node)
}

// stopInCloud switches machines off, which the cloud taints once they are Unknown.
func (w *world) stopInCloud(nodes ...string) {
	w.each(w.shutDown, nodes...)
	w.run(monitorGrace + renewInterval)
	w.each(func(m *machine) { w.taintNode(m, stoppedTaint) }, nodes...)
}

func TestHibernatedMachineKeepsItsPodsWithoutAFence(t *testing.T) {
	for name, s := range map[string]setup{
		"AWS":                      {platform: "aws"},
		"Proxmox":                  {platform: "proxmox"},
		"Azure":                    {platform: "azure"},
		"another platform's disks": {platform: "proxmox", driver: ebs},
		"beside a driver":          {platform: "aws", sidecar: true},
	} {
		t.Run(name, func(t *testing.T) {
			s.noPower = true
			play(t, s, func(w *world) {
				w.run(time.Minute)
				if !s.sidecar {
					w.wantRefusal(w.forecast("db-1").Stopped, "trustShutdownTaint")
				}

				w.hibernate("n1")
				w.wantOnlyWriter("db-1", "n1")
			})
		})
	}
}

func TestStoppedMachineNeedsNoFenceWhereItCannotResumeAndWrite(t *testing.T) {
	for name, s := range map[string]setup{
		"Hetzner":              {platform: "hcloud"},
		"OpenStack":            {platform: "openstack"},
		"EBS on AWS":           {platform: "aws", driver: ebs},
		"EBS beside a sidecar": {platform: "aws", driver: ebs, sidecar: true},
		"the user says so":     {platform: "aws", flags: []string{"--trust-shutdown-taint=always"}},
	} {
		t.Run(name, func(t *testing.T) {
			s.noPower = true
			s.defaultLimit = true
			play(t, s, func(w *world) {
				w.run(time.Minute)
				if o := w.forecast("db-1").Stopped; !s.sidecar && (!o.Protected() || o.Way != status.MachineOff) {
					t.Errorf("the forecast is %+v", o)
				}

				w.stopInCloud("n1", "n2") // one more than the limit allows to fail
				w.await("the pods run elsewhere", 45*time.Second, w.allRun)
			})
		})
	}
}

func TestOnlyThePodsWithThePlatformsDisksLeaveAHaltedMachine(t *testing.T) {
	play(t, setup{platform: "aws", driver: ebs, noPower: true}, func(w *world) {
		w.do(func() { w.addWorkload("db-more", "n0", blockDriver) })
		w.await("all pods run", time.Minute, w.allRun)
		w.do(func() { w.editPod("db-more", mountHostPath("/srv/db", v1.HostPathDirectory)) })

		w.stopInCloud("n0")
		w.await("the pod with only a disk runs elsewhere", 15*time.Second, func() bool { return w.runsWell("db-0") })
		w.run(15 * time.Minute)
		w.await("the others stay", 0, func() bool {
			return w.pods["files-0"].Spec.NodeName == "n0" && w.pods["db-more"].Spec.NodeName == "n0"
		})
	})
}
