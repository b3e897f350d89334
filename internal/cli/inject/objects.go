package inject

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// objects are the parts of the input that inject reads.
type objects struct {
	workloads []*workload
	drivers   map[string]storagev1.CSIDriverSpec
	bindings  []rbacv1.RoleBinding
	// rules are those of the roles, by KIND/NAME.
	rules map[string][]rbacv1.PolicyRule
}

// workload is a Deployment, StatefulSet or DaemonSet. All fields that inject reads have the names of a Deployment's.
type workload struct {
	appsv1.Deployment
	document *document
	// path leads from the document's root to the workload, if that is an item of a list.
	path []string
}

func findObjects(documents []*document) (*objects, error) {
	found := &objects{drivers: map[string]storagev1.CSIDriverSpec{}, rules: map[string][]rbacv1.PolicyRule{}}
	for _, d := range documents {
		data, err := d.asJSON()
		if err != nil {
			return nil, err
		}
		if err := found.add(data, metav1.TypeMeta{}, d, nil); err != nil {
			return nil, fmt.Errorf("%s is no valid Kubernetes object: %w", d.place, err)
		}
	}
	return found, nil
}

// add reads one object. meta is its type, unless it has its own: the items of a DeploymentList need not.
func (o *objects) add(data []byte, meta metav1.TypeMeta, d *document, path []string) error {
	if err := json.Unmarshal(data, &meta); err != nil {
		return fmt.Errorf("it has no apiVersion and kind, and begins with %.40s", data)
	}
	if strings.HasSuffix(meta.Kind, "List") {
		return o.addItems(data, meta, d, path)
	}
	var err error
	switch meta.GroupVersionKind().GroupKind().String() {
	case "Deployment.apps", "StatefulSet.apps", "DaemonSet.apps":
		w := &workload{Deployment: appsv1.Deployment{TypeMeta: meta}, document: d, path: path}
		err = json.Unmarshal(data, &w.Deployment)
		o.workloads = append(o.workloads, w)
	case "CSIDriver.storage.k8s.io":
		var driver storagev1.CSIDriver
		err = json.Unmarshal(data, &driver)
		o.drivers[driver.Name] = driver.Spec
	case "Role.rbac.authorization.k8s.io", "ClusterRole.rbac.authorization.k8s.io":
		var role rbacv1.Role
		err = json.Unmarshal(data, &role)
		key := meta.Kind + "/" + role.Name
		o.rules[key] = append(o.rules[key], role.Rules...)
	case "RoleBinding.rbac.authorization.k8s.io", "ClusterRoleBinding.rbac.authorization.k8s.io":
		var binding rbacv1.RoleBinding
		err = json.Unmarshal(data, &binding)
		o.bindings = append(o.bindings, binding)
	}
	return err
}

func (o *objects) addItems(data []byte, meta metav1.TypeMeta, d *document, path []string) error {
	var list struct{ Items []json.RawMessage }
	_ = json.Unmarshal(data, &list) // a custom resource such as an AllowList is no list of objects
	meta.Kind = strings.TrimSuffix(meta.Kind, "List")
	for i, item := range list.Items {
		if err := o.add(item, meta, d, slices.Concat(path, []string{"items", strconv.Itoa(i)})); err != nil {
			return fmt.Errorf("item %d: %w", i+1, err)
		}
	}
	return nil
}

func (w *workload) String() string { return w.Kind + " " + w.Name }

func (w *workload) pod() *v1.PodSpec { return &w.Spec.Template.Spec }

func (w *workload) account() string {
	return cmp.Or(w.pod().ServiceAccountName, w.pod().DeprecatedServiceAccount, "default")
}

// containers returns those that keep running, including init containers with restartPolicy Always.
func (w *workload) containers() []v1.Container {
	runsOnce := func(c v1.Container) bool { return c.RestartPolicy == nil }
	return append(slices.DeleteFunc(slices.Clone(w.pod().InitContainers), runsOnce), w.pod().Containers...)
}

// mentions reports whether a name or number occurs anywhere in the pod, other than as a part of a longer one.
func (w *workload) mentions(word string) bool {
	return regexp.MustCompile(`[^\w.-]` + regexp.QuoteMeta(word) + `[^\w.-]`).MatchString(wordsOf(w.pod()))
}

// wordsOf returns the keys and values of a pod between blanks. The time of the API's String methods grows with the square
// of a list's length.
func wordsOf(pod *v1.PodSpec) string {
	data, _ := json.Marshal(pod) // it was decoded from JSON

	var text strings.Builder
	for token := range tokensOf(data) {
		text.WriteString(fmt.Sprint(token) + " ")
	}
	return text.String()
}

// filter returns the items that are wanted, in a new slice.
func filter[T any](items []T, wanted func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(items), func(item T) bool { return !wanted(item) })
}

// names joins items for a message.
func names[T fmt.Stringer](items []T) string {
	var words []string
	for _, item := range items {
		words = append(words, item.String())
	}
	return strings.Join(words, ", ")
}
