// Package aws switches an EC2 instance.
package aws

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/ec2"
	"github.com/aws/aws-sdk-go-v2/service/ec2/types"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/logging"

	"github.com/ha-sidecar/ha-sidecar/agents/internal/agent"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

const maxBackoff = 2 * time.Second

// machine has three methods of ec2.Client. With the client itself in a field, the linker would keep all of them.
type machine struct {
	describe func(context.Context, *ec2.DescribeInstancesInput, ...func(*ec2.Options)) (*ec2.DescribeInstancesOutput, error)
	stop     func(context.Context, *ec2.StopInstancesInput, ...func(*ec2.Options)) (*ec2.StopInstancesOutput, error)
	start    func(context.Context, *ec2.StartInstancesInput, ...func(*ec2.Options)) (*ec2.StartInstancesOutput, error)

	id       string
	instance types.Instance
}

// Open is an agent.Opener. Without keys, the SDK finds the pod's role in the environment.
func Open(ctx context.Context, cfg agent.Config) (agent.Machine, error) {
	options := []func(*config.LoadOptions) error{
		config.WithRegion(cfg.Values[agentspec.Region]),
		config.WithLogger(logging.Nop{}),
		config.WithHTTPClient(awshttp.NewBuildableClient().WithTransportOptions(func(t *http.Transport) { t.TLSClientConfig = cfg.TLS })),
		config.WithRetryer(func() aws.Retryer {
			return retry.NewStandard(func(o *retry.StandardOptions) { o.MaxAttempts, o.MaxBackoff = agent.MaxAttempts, maxBackoff })
		}),
	}
	if key := cfg.Values[agentspec.AccessKey]; key != "" {
		options = append(options, config.WithCredentialsProvider(credentials.NewStaticCredentialsProvider(key, cfg.Values[agentspec.SecretKey], "")))
	}
	loaded, err := config.LoadDefaultConfig(ctx, options...)
	if err != nil {
		return nil, fmt.Errorf("configuring the AWS client: %w", err)
	}
	if _, err := loaded.Credentials.Retrieve(ctx); err != nil {
		return nil, fmt.Errorf("getting credentials: %w; give ha-sidecar's service account an IAM role, or set access_key and secret_key", explain(err))
	}
	client := ec2.NewFromConfig(loaded, func(o *ec2.Options) {
		if endpoint := cfg.Values[agentspec.Endpoint]; endpoint != "" {
			o.BaseEndpoint = &endpoint
		}
	})
	return &machine{id: cfg.Values[agentspec.Plug], describe: client.DescribeInstances, stop: client.StopInstances, start: client.StartInstances}, nil
}

func (m *machine) Read(ctx context.Context) (agent.Reading, error) {
	found, err := m.describe(ctx, &ec2.DescribeInstancesInput{InstanceIds: []string{m.id}})
	if err != nil {
		return agent.Reading{}, fmt.Errorf("describing instance %s: %w", m.id, explain(err))
	}
	for _, reservation := range found.Reservations {
		for _, instance := range reservation.Instances {
			if aws.ToString(instance.InstanceId) == m.id && instance.State != nil {
				m.instance = instance
				return readingOf(instance), nil
			}
		}
	}
	return agent.Reading{}, fmt.Errorf("instance %s is not found", m.id)
}

func readingOf(instance types.Instance) agent.Reading {
	var reason string
	if instance.StateReason != nil {
		reason = aws.ToString(instance.StateReason.Code)
	}
	canHibernate := instance.HibernationOptions != nil && aws.ToBool(instance.HibernationOptions.Configured)
	name := instance.State.Name
	as := func(state agent.State) agent.Reading { return agent.Reading{State: state, Words: string(name)} }
	switch {
	case name == types.InstanceStateNameTerminated:
		return as(agent.Destroyed)
	case name == types.InstanceStateNameRunning:
		return as(agent.On)
	case reason == "Client.UserInitiatedHibernate":
		return agent.Reading{State: agent.Hibernated, Words: "hibernated"}
	case name != types.InstanceStateNameStopped:
		return as(agent.Changing)
	case canHibernate && reason != "Client.UserInitiatedShutdown":
		// No reason shows a hibernation that the guest or a Spot interruption began.
		return agent.Reading{State: agent.Hibernated, Words: "possibly hibernated"}
	}
	return as(agent.Off)
}

// stopInput has SkipOsShutdown, because Force alone first waits for the guest.
func (m *machine) stopInput() *ec2.StopInstancesInput {
	return &ec2.StopInstancesInput{InstanceIds: []string{m.id}, Force: new(true), SkipOsShutdown: new(true)}
}

func (m *machine) SwitchOff(ctx context.Context) error {
	_, err := m.stop(ctx, m.stopInput())
	return explain(err)
}

func (m *machine) SwitchOn(ctx context.Context) error {
	_, err := m.start(ctx, &ec2.StartInstancesInput{InstanceIds: []string{m.id}})
	return explain(err)
}

func (m *machine) Identity() agentspec.Report {
	var zone string
	if m.instance.Placement != nil {
		zone = aws.ToString(m.instance.Placement.AvailabilityZone)
	}
	addresses := []*string{m.instance.PrivateIpAddress, m.instance.PublicIpAddress}
	for _, card := range m.instance.NetworkInterfaces {
		addresses = append(addresses, card.PrivateIpAddress)
		for _, v6 := range card.Ipv6Addresses {
			addresses = append(addresses, v6.Ipv6Address)
		}
	}
	report := agentspec.Report{ProviderID: "aws:///" + zone + "/" + m.id}
	for _, address := range aws.ToStringSlice(addresses) {
		if address != "" && !slices.Contains(report.Addresses, address) {
			report.Addresses = append(report.Addresses, address)
		}
	}
	return report
}

func (m *machine) MaySwitch(ctx context.Context) (agentspec.Right, string, error) {
	right, remedy := canStop(m.instance)
	if right == agentspec.RightDenied { // no permission would help, and a failed dry run must not hide that
		return right, remedy, nil
	}
	input := m.stopInput()
	input.DryRun = new(true)
	_, stopErr := m.stop(ctx, input)
	_, startErr := m.start(ctx, &ec2.StartInstancesInput{InstanceIds: []string{m.id}, DryRun: new(true)})
	for _, err := range []error{stopErr, startErr} {
		switch codeOf(err) {
		case "DryRunOperation":
		case "UnauthorizedOperation":
			return agentspec.RightDenied, "allow ec2:StopInstances and ec2:StartInstances on " + m.id, nil
		default:
			return agentspec.RightUnknown, "", explain(err)
		}
	}
	return right, remedy, nil
}

// canStop adds what a dry run leaves out: it checks only the permissions.
func canStop(instance types.Instance) (agentspec.Right, string) {
	isSpot := instance.InstanceLifecycle == types.InstanceLifecycleTypeSpot
	inFleet := slices.ContainsFunc(instance.Tags, func(tag types.Tag) bool {
		return slices.Contains([]string{"aws:ec2:fleet-id", "aws:ec2spot:fleet-request-id", "aws:autoscaling:groupName"}, aws.ToString(tag.Key))
	})
	switch {
	case instance.RootDeviceType == types.DeviceTypeInstanceStore:
		return agentspec.RightDenied, "use an instance with its root volume on EBS, since EC2 can stop no other"
	case instance.Operator != nil && aws.ToBool(instance.Operator.Managed):
		return agentspec.RightDenied, "use an instance of your own, since AWS manages this one, as in EKS Auto Mode"
	case isSpot && inFleet:
		return agentspec.RightDenied, "use an On-Demand instance, since EC2 cannot stop a Spot instance of a fleet"
	case isSpot:
		return agentspec.RightUnknown, "" // it depends on whether its request is persistent
	}
	return agentspec.RightGranted, ""
}

func codeOf(err error) string {
	if answer, ok := errors.AsType[smithy.APIError](err); ok {
		return answer.ErrorCode()
	}
	return ""
}

var meanings = map[string]string{
	"UnauthorizedOperation":      ": allow ec2:DescribeInstances, ec2:StopInstances and ec2:StartInstances",
	"InvalidInstanceID.NotFound": ": the instance is not found in this account and region",
	"OperationNotPermitted":      ": check the instance's stop protection",
	"UnsupportedOperation":       ": it cannot stop most Spot instances",
}

// explain drops the message of an answer, which may quote the signed request with its session token.
func explain(err error) error {
	switch code := codeOf(err); code {
	case "":
		return err
	case "AuthFailure":
		return fmt.Errorf("AWS answers %s: it %w; check them, and this node's clock", code, agent.ErrRefused)
	default:
		return errors.New("AWS answers " + code + meanings[code])
	}
}
