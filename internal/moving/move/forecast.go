package move

import "cmp"

// forecasts reword the reasons whose rows describe an outage. The remedies of those rows end the outage by stopping a
// node or a pod, and so would cause one where the failure is only assumed.
var forecasts = map[Reason]struct{ meaning, remedy string }{
	NoFence: {
		"no fence would be available to stop the node from writing",
		declareFence,
	},
	AttachNotRequired: {
		"a driver without attachments (attachRequired=false) has no fence that would stop the node from writing",
		"run ha-sidecar cluster with --power-config (cluster.power in the chart)",
	},
	FenceNotTrusted: {remedy: testFence + ", or set up the power fence"},
	AttacherMayThaw: {remedy: spareAttacher},
	NoPowerFence:    {remedy: "leave this node running; its pods are protected again once that obstacle is gone"},
	PowerOff:        {remedy: "keep the power device reachable"},
	CordonedNotOff:  {remedy: "uncordon the node once its maintenance is over"},
	Maintenance:     {remedy: "uncordon the node once its maintenance is over"},
	CannotStop:      {remedy: "check why the pod does not stop; " + fenceVolume},
	UnsafeVolume:    {remedy: "mount them read-only, or annotate the pod ha-sidecar.io/allow-unsafe-volumes=true if two writers do no harm"},
	UnorderedMounts: {remedy: "annotate the pod ha-sidecar.io/allow-unsafe-volumes=true if two mounts do no harm"},
	BreakerOpen:     {remedy: "repair the failing nodes, and restart the pods there whose volumes have failed"},
	BreakerHalfOpen: {remedy: "repair the failing nodes, and wait until the trial has ended"},

	MountNotMoved:       {remedy: "read the pod's FailedMount events"},
	MountMoveDelayed:    {remedy: "read the pod's FailedMount events"},
	RequiredPodAffinity: {remedy: "make the affinity preferred"},
}

// Forecast returns the reason's row for a failure that has not happened. Its remedy restores the protection.
func (r Reason) Forecast() Row {
	row := r.Row()
	row.Meaning, row.Remedy = cmp.Or(forecasts[r].meaning, row.Meaning), cmp.Or(forecasts[r].remedy, row.Remedy)
	return row
}
