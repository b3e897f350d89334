package powerfence

import (
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

func configMapIn(client kubernetes.Interface, namespace, name string) kube.ConfigMap {
	return kube.ConfigMap{Client: client.CoreV1().ConfigMaps(namespace), Namespace: namespace, Name: name, Timeout: requestTimeout}
}
