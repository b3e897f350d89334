package inject

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	kyaml "sigs.k8s.io/kustomize/kyaml/yaml"
	"sigs.k8s.io/yaml"
)

// edit is the change of one workload. A field that is nil changes nothing.
type edit struct {
	workload *workload
	// added takes the place of the removed containers.
	removed []*sidecar
	added   *v1.Container
	// updated has the new image and arguments of a container that stays.
	updated    *v1.Container
	toleration *v1.Toleration

	rollingUpdate    *appsv1.RollingUpdateDeployment
	whyRollingUpdate string
}

func (p *plan) editOf(w *workload) *edit {
	if i := slices.IndexFunc(p.edits, func(e *edit) bool { return e.workload == w }); i >= 0 {
		return p.edits[i]
	}
	p.edits = append(p.edits, &edit{workload: w})
	return p.edits[len(p.edits)-1]
}

func (e *edit) removes(container string) bool {
	return slices.ContainsFunc(e.removed, func(s *sidecar) bool { return s.Name == container })
}

// annotations returns the changes of the pod's annotations that name a removed container. nil removes one.
// The API server refuses an AppArmor profile for a container that does not exist.
func (e *edit) annotations() map[string]*string {
	const defaultContainer, appArmor = "kubectl.kubernetes.io/default-container", v1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix
	old, changes := e.workload.Spec.Template.Annotations, map[string]*string{}
	if e.removes(old[defaultContainer]) {
		changes[defaultContainer] = new(containerName)
	}
	for i, s := range e.removed {
		if profile, found := old[appArmor+s.Name]; found {
			changes[appArmor+s.Name] = nil
			if i == 0 {
				changes[appArmor+containerName] = &profile
			}
		}
	}
	return changes
}

// applyTo makes the edits, and then reads the documents again to make sure that nothing is left to do.
func (p *plan) applyTo(documents []*document) error {
	for _, e := range p.edits {
		if err := e.apply(); err != nil {
			return err
		}
	}
	again, err := makePlan(documents, p.options)
	if err != nil {
		return fmt.Errorf("checking the result: %w", err)
	}
	if len(again.edits) > 0 {
		return fmt.Errorf("the change to %s had no effect, because of the way its YAML is written; pass it through kubectl kustomize first", again.edits[0].workload)
	}
	return nil
}

// apply makes the change in the workload's document.
func (e *edit) apply() error {
	err := e.workload.document.rewrite(func(root *kyaml.RNode) error {
		object, err := root.Pipe(kyaml.Lookup(e.workload.path...))
		if err != nil {
			return err
		}
		spec := mapping(object, "spec")
		template := mapping(spec, "template")
		pod := mapping(template, "spec")
		return errors.Join(e.replaceContainers(pod), e.updateContainer(pod), e.addToleration(pod), e.setAnnotations(template), e.setRollingUpdate(spec))
	})
	if err != nil {
		return fmt.Errorf("changing %s: %w", e.workload, err)
	}
	return nil
}

func (e *edit) replaceContainers(pod *kyaml.RNode) error {
	if e.added == nil {
		return nil
	}
	added, err := toNode(e.added)
	if err != nil {
		return err
	}
	// The keys are in alphabetical order, and a reader looks for the name first.
	name, _ := added.Pipe(kyaml.Clear("name"))
	added.YNode().Content = slices.Insert(added.YNode().Content, 0, kyaml.NewStringRNode("name").YNode(), name.YNode())
	isRemoved := func(container *kyaml.Node) bool { return e.removes(nameOf(container)) }
	if len(e.workload.pod().InitContainers) > 0 {
		list := sequence(pod, "initContainers")
		list.Content = slices.DeleteFunc(list.Content, isRemoved)
	}
	list := sequence(pod, "containers")
	at := slices.IndexFunc(list.Content, isRemoved)
	if at < 0 {
		at = len(list.Content)
	}
	list.Content = slices.Insert(slices.DeleteFunc(list.Content, isRemoved), at, added.YNode())
	return nil
}

func (e *edit) updateContainer(pod *kyaml.RNode) error {
	for _, container := range sequence(pod, "containers").Content {
		if e.updated != nil && nameOf(container) == e.updated.Name {
			return errors.Join(set(kyaml.NewRNode(container), "image", &e.updated.Image), set(kyaml.NewRNode(container), "args", &e.updated.Args))
		}
	}
	return nil
}

func (e *edit) addToleration(pod *kyaml.RNode) error {
	if e.toleration == nil {
		return nil
	}
	toleration, err := toNode(e.toleration)
	list := sequence(pod, "tolerations")
	list.Content = append(list.Content, toleration.YNode())
	return err
}

func (e *edit) setAnnotations(template *kyaml.RNode) (err error) {
	changes := e.annotations()
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		annotations := mapping(mapping(template, "metadata"), "annotations")
		err = errors.Join(err, annotations.PipeE(kyaml.Clear(key)), set(annotations, key, changes[key]))
	}
	return err
}

func (e *edit) setRollingUpdate(spec *kyaml.RNode) error {
	if e.rollingUpdate == nil {
		return nil
	}
	update := mapping(mapping(spec, "strategy"), "rollingUpdate")
	return errors.Join(set(update, "maxSurge", e.rollingUpdate.MaxSurge), set(update, "maxUnavailable", e.rollingUpdate.MaxUnavailable))
}

// field returns the value of a key, and creates it with the given kind if it is missing or null.
// Of a key that a chart has rendered twice, the last one counts, as it does for kubectl.
// kyaml's LookupCreate would take the first one, and would lose what is added below a null.
func field(parent *kyaml.RNode, key string, kind kyaml.Kind) *kyaml.Node {
	node := parent.YNode()
	for i := len(node.Content) - 2; i >= 0; i -= 2 {
		if value := node.Content[i+1]; node.Content[i].Value == key {
			if kyaml.IsYNodeTaggedNull(value) {
				*value = kyaml.Node{Kind: kind}
			}
			return value
		}
	}
	node.Content = append(node.Content, kyaml.NewStringRNode(key).YNode(), &kyaml.Node{Kind: kind})
	return node.Content[len(node.Content)-1]
}

func mapping(parent *kyaml.RNode, key string) *kyaml.RNode {
	return kyaml.NewRNode(field(parent, key, kyaml.MappingNode))
}

func sequence(parent *kyaml.RNode, key string) *kyaml.Node {
	return field(parent, key, kyaml.SequenceNode)
}

func nameOf(container *kyaml.Node) string {
	return field(kyaml.NewRNode(container), "name", kyaml.ScalarNode).Value
}

// set gives a key a value, unless that is nil. kyaml's SetField would keep the quotes of the old value, and so turn a
// number into a string.
func set[T any](parent *kyaml.RNode, key string, value *T) error {
	if value == nil {
		return nil
	}
	node, err := toNode(value)
	if err == nil {
		*field(parent, key, kyaml.ScalarNode) = *node.YNode()
	}
	return err
}

func toNode[T any](value *T) (*kyaml.RNode, error) {
	text, err := yaml.Marshal(value)
	if err != nil {
		return nil, err
	}
	return kyaml.Parse(string(text))
}
