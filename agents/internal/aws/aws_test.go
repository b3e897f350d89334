package aws

import (
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/ec2/types"

	"github.com/ha-sidecar/ha-sidecar/agents/internal/agent"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

func TestWhatIsOff(t *testing.T) {
	for _, c := range []struct {
		name         types.InstanceStateName
		reason       string
		canHibernate bool
		want         agent.State
	}{
		{"stopped", "Client.UserInitiatedShutdown", true, agent.Off},
		{"stopped", "Client.InstanceInitiatedShutdown", false, agent.Off},
		{"stopped", "Client.InstanceInitiatedShutdown", true, agent.Hibernated},
		{"stopped", "Client.UserInitiatedHibernate", false, agent.Hibernated},
		{"stopping", "Client.UserInitiatedHibernate", true, agent.Hibernated},
		{"stopping", "Client.UserInitiatedShutdown", false, agent.Changing},
		{"shutting-down", "Client.UserInitiatedShutdown", false, agent.Changing},
		{"terminated", "Client.UserInitiatedHibernate", true, agent.Destroyed},
		{"running", "", true, agent.On},
	} {
		got := readingOf(types.Instance{
			State: &types.InstanceState{Name: c.name}, StateReason: &types.StateReason{Code: &c.reason},
			HibernationOptions: &types.HibernationOptions{Configured: &c.canHibernate},
		})
		if got.State != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestSomeInstancesCannotBeStopped(t *testing.T) {
	fleet := []types.Tag{{Key: new("aws:ec2:fleet-id")}}
	for i, c := range []struct {
		instance types.Instance
		want     agentspec.Right
	}{
		{types.Instance{Tags: fleet}, agentspec.RightGranted},
		{types.Instance{InstanceLifecycle: "spot", Tags: fleet}, agentspec.RightDenied},
		{types.Instance{InstanceLifecycle: "spot"}, agentspec.RightUnknown},
		{types.Instance{Operator: &types.OperatorResponse{Managed: new(false)}}, agentspec.RightGranted},
		{types.Instance{Operator: &types.OperatorResponse{Managed: new(true)}}, agentspec.RightDenied},
		{types.Instance{RootDeviceType: "instance-store"}, agentspec.RightDenied},
	} {
		if got, _ := canStop(c.instance); got != c.want {
			t.Errorf("case %d: got %q, want %q", i, got, c.want)
		}
	}
}

func TestInstanceThatCannotBeStoppedNeedsNoDryRun(t *testing.T) {
	withoutClient := &machine{instance: types.Instance{RootDeviceType: "instance-store"}}
	if got, _, err := withoutClient.MaySwitch(t.Context()); got != agentspec.RightDenied || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}
