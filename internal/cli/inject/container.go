package inject

import (
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
)

// ha-sidecar also caches the cluster's pods, so it may need more memory than the sidecars that it replaces.
var (
	minMemoryRequest = resource.MustParse("96Mi")
	minMemoryLimit   = resource.MustParse("512Mi")
)

// buildContainer joins the containers of the replaced sidecars.
func (p *plan) buildContainer() (*v1.Container, error) {
	c := &v1.Container{
		Name: containerName, Image: p.image, Args: p.flags.args(),
		SecurityContext: p.securityContext(), Resources: p.resources(), TerminationMessagePolicy: p.replaced[0].TerminationMessagePolicy,
	}
	for _, s := range p.replaced {
		if err := p.addEnv(c, s); err != nil {
			return nil, err
		}
		if err := addMounts(c, s); err != nil {
			return nil, err
		}
		if s.Lifecycle != nil {
			p.notef("The lifecycle hooks of %s are left out.", s)
		}
	}
	// ha-sidecar finds its own pod by these.
	for _, variable := range []v1.EnvVar{fromField("POD_NAME", "metadata.name"), fromField("POD_NAMESPACE", "metadata.namespace")} {
		c.Env = slices.DeleteFunc(c.Env, func(other v1.EnvVar) bool { return other.Name == variable.Name })
		c.Env = slices.Insert(c.Env, 0, variable)
	}
	c.Env = append(c.Env, v1.EnvVar{Name: coverage.EnvInjected, Value: p.driver})
	return c, p.addPortAndProbes(c)
}

func fromField(name, field string) v1.EnvVar {
	return v1.EnvVar{Name: name, ValueFrom: &v1.EnvVarSource{FieldRef: &v1.ObjectFieldSelector{FieldPath: field}}}
}

// fieldOf returns the field of the pod that a variable has, or "".
func fieldOf(variable v1.EnvVar) string {
	if variable.ValueFrom == nil || variable.ValueFrom.FieldRef == nil {
		return ""
	}
	return variable.ValueFrom.FieldRef.FieldPath
}

func (p *plan) addEnv(c *v1.Container, s *sidecar) error {
	for i, variable := range s.DeepCopy().Env {
		sameName := func(other v1.EnvVar) bool { return other.Name == variable.Name }
		if field := fieldOf(variable); field != "" {
			variable = fromField(variable.Name, field) // with or without its apiVersion, it is the same
		}
		if from := variable.ValueFrom; from != nil && from.ResourceFieldRef != nil && from.ResourceFieldRef.ContainerName == s.Name {
			from.ResourceFieldRef.ContainerName = ""
		}
		isInFlags := variable.ValueFrom == nil && strings.Contains(strings.Join(commandLine(s.Container), " "), "$("+variable.Name+")")
		earlier := slices.IndexFunc(c.Env, sameName)
		// Of two variables with one name, the last one counts.
		if slices.ContainsFunc(s.Env[i+1:], sameName) {
			continue
		}

		switch {
		case variable.Name == "GOMEMLIMIT", variable.Name == "GOMAXPROCS":
			p.notef("The variable %s of %s is left out, because ha-sidecar derives it from its own limits.", variable.Name, s)
		case earlier < 0:
			c.Env = append(c.Env, variable)
		case !isInFlags && !equality.Semantic.DeepEqual(c.Env[earlier], variable):
			return s.refuse("and another sidecar give the variable %s different values", variable.Name)
		}
	}
	for _, source := range s.EnvFrom {
		if !slices.ContainsFunc(c.EnvFrom, func(other v1.EnvFromSource) bool { return equality.Semantic.DeepEqual(other, source) }) {
			c.EnvFrom = append(c.EnvFrom, source)
		}
	}
	return nil
}

func addMounts(c *v1.Container, s *sidecar) error {
	for _, mount := range s.VolumeMounts {
		i := slices.IndexFunc(c.VolumeMounts, func(other v1.VolumeMount) bool { return path.Clean(other.MountPath) == path.Clean(mount.MountPath) })
		if i < 0 {
			c.VolumeMounts = append(c.VolumeMounts, mount)
		} else if other := c.VolumeMounts[i]; other.Name != mount.Name || other.SubPath != mount.SubPath {
			return s.refuse("and another sidecar mount different volumes at %s", mount.MountPath)
		}
	}
	return nil
}

// securityContext is that of the first sidecar, which can open the socket. The upstream images run as root unless the
// manifest names a user, and ours does not.
func (p *plan) securityContext() *v1.SecurityContext {
	own, pod := ptr.Deref(p.replaced[0].SecurityContext, v1.SecurityContext{}), ptr.Deref(p.target.pod().SecurityContext, v1.PodSecurityContext{})
	nonRoot := ptr.Deref(own.RunAsNonRoot, ptr.Deref(pod.RunAsNonRoot, false))
	if own.RunAsUser != nil || pod.RunAsUser != nil || nonRoot {
		return p.replaced[0].SecurityContext
	}
	own.RunAsUser = new(int64(0))
	return &own
}

// resources adds up those of the sidecars. There is a limit only if each of them had one.
func (p *plan) resources() v1.ResourceRequirements {
	requests, limits := v1.ResourceList{}, v1.ResourceList{}
	add := func(list v1.ResourceList, name v1.ResourceName, amount resource.Quantity) {
		total := list[name]
		total.Add(amount)
		list[name] = total
	}
	for _, s := range p.replaced {
		for name, amount := range s.Resources.Requests {
			add(requests, name, amount)
		}
		for name, amount := range s.Resources.Limits {
			if !slices.ContainsFunc(p.replaced, func(other *sidecar) bool { return other.Resources.Limits.Name(name, "").IsZero() }) {
				add(limits, name, amount)
			}
		}
	}
	if requests.Memory().Cmp(minMemoryRequest) < 0 {
		requests[v1.ResourceMemory] = minMemoryRequest
	}
	if limit, limited := limits[v1.ResourceMemory]; limited && limit.Cmp(minMemoryLimit) < 0 {
		limits[v1.ResourceMemory] = minMemoryLimit
	}
	return v1.ResourceRequirements{Requests: requests, Limits: limits}
}
