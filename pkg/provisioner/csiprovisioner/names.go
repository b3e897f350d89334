package csiprovisioner

import (
	"maps"
	"regexp"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
)

// namePlaceholder matches the placeholders that drivers fill with the name of a claim, its namespace or its
// PersistentVolume. It does not match the templates of secrets, such as ${pvc.name}, which the sidecar fills.
var namePlaceholder = regexp.MustCompile(strings.Join([]string{
	`\$\{pvc?\.metadata\.name(space)?\}`,       // NFS, SMB, Azure Files and Azure Blob
	`\$\{\.(?i:pvc?)\.`,                        // EFS and JuiceFS
	`\{\{[^}]*\.PVC?Name`,                      // Go templates, as of EBS and Huawei
	`\{\{[^}]*csi\.storage\.k8s\.io/pvc?/name`, // democratic-csi
}, "|"))

// parameterReuseAccessPoint makes the EFS driver select the access point by the claim's name.
const parameterReuseAccessPoint = "reuseAccessPoint"

// asksForNames reports whether the driver needs the names of the claim and its PersistentVolume for these parameters.
func asksForNames(parameters map[string]string) bool {
	for _, value := range parameters {
		if namePlaceholder.MatchString(value) {
			return true
		}
	}

	reuses, _ := strconv.ParseBool(parameters[parameterReuseAccessPoint]) // the driver refuses an invalid value
	return reuses
}

// sendsNames reports whether a request with these parameters gets the names of the claim and its PersistentVolume.
func (p *Provisioner) sendsNames(parameters map[string]string) bool {
	// Without the names, a driver gives all claims one directory, and removes it with the first of them. They are
	// not always sent, because some drivers refuse parameters that they do not know.
	return p.cfg.ExtraCreateMetadata || asksForNames(parameters)
}

func addNames(parameters map[string]string, claim *v1.PersistentVolumeClaim, pvName string) {
	parameters[csirequest.ParameterClaimName] = claim.Name
	parameters[csirequest.ParameterClaimNamespace] = claim.Namespace
	parameters[csirequest.ParameterVolumeName] = pvName
}

// isUnansweredWith reports whether a call with exactly these parameters may have created a volume. in may be nil.
func (in *intent) isUnansweredWith(parameters map[string]string) bool {
	return in != nil && in.uncertain && maps.Equal(in.Request.GetParameters(), parameters)
}
