package virtualnode

import (
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/projected"
)

// expand replaces $(NAME) as the API documents for command, args and env: $$ is a dollar sign, and unknown
// references stay unchanged.
func expand(s string, vars map[string]string) string {
	var out strings.Builder
	for {
		i := strings.IndexByte(s, '$')
		if i < 0 || i+1 == len(s) {
			out.WriteString(s)
			return out.String()
		}
		out.WriteString(s[:i])
		s = s[i:]
		end := strings.IndexByte(s, ')')
		switch {
		case s[1] == '$':
			out.WriteByte('$')
			s = s[2:]
		case s[1] == '(' && end > 0:
			if value, ok := vars[s[2:end]]; ok {
				out.WriteString(value)
			} else {
				out.WriteString(s[:end+1])
			}
			s = s[end+1:]
		default:
			out.WriteByte('$')
			s = s[1:]
		}
	}
}

// environment returns a container's variables in order of declaration, the last
// of a name winning, and the same as a map. A variable may refer to those
// declared before it.
func environment(pod *v1.Pod, c *v1.Container, base map[string]string) ([]string, map[string]string, error) {
	vars := map[string]string{}
	var order []string
	set := func(name, value string) {
		if _, ok := vars[name]; !ok {
			order = append(order, name)
		}
		vars[name] = value
	}
	for _, name := range []string{"PATH", "HOSTNAME", "HOME", "KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"} {
		if value, ok := base[name]; ok {
			set(name, value)
		}
	}
	if len(c.EnvFrom) > 0 {
		return nil, nil, fmt.Errorf("container %s: envFrom is not supported", c.Name)
	}
	for i := range c.Env {
		env := &c.Env[i]
		value := expand(env.Value, vars)
		if env.ValueFrom != nil {
			if env.ValueFrom.FieldRef == nil {
				return nil, nil, fmt.Errorf("variable %s: only values and fieldRef are supported", env.Name)
			}
			var err error
			if value, err = projected.Field(pod, env.ValueFrom.FieldRef.FieldPath); err != nil {
				return nil, nil, fmt.Errorf("variable %s: %w", env.Name, err)
			}
		}
		set(env.Name, value)
	}
	list := make([]string, 0, len(order))
	for _, name := range order {
		list = append(list, name+"="+vars[name])
	}
	return list, vars, nil
}

// command returns the expanded argument vector. entrypoint is the image's program, if it has one.
func command(c *v1.Container, entrypoint string, vars map[string]string) ([]string, error) {
	var argv []string
	if len(c.Command) == 0 {
		if entrypoint == "" {
			return nil, fmt.Errorf("container %s has no command: give it one, or start the node with --image %s=/path/of/program", c.Name, c.Image)
		}
		argv = []string{entrypoint}
	}
	for _, arg := range slices.Concat(c.Command, c.Args) {
		argv = append(argv, expand(arg, vars))
	}
	return argv, nil
}
