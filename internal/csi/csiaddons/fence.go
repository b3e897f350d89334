// Package csiaddons has the messages and method names of the csi-addons network fence. The protocol is
// defined in fence/fence.proto and identity/identity.proto of github.com/csi-addons/spec.
package csiaddons

import (
	"fmt"

	// Defines csi_secret, which keeps secrets out of logs.
	_ "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

// The services and methods that ha-sidecar calls.
const (
	FenceService    = "fence.FenceController"
	IdentityService = "identity.Identity"

	FenceMethod        = "FenceClusterNetwork"
	UnfenceMethod      = "UnfenceClusterNetwork"
	ListMethod         = "ListClusterFence"
	IdentityMethod     = "GetIdentity"
	CapabilitiesMethod = "GetCapabilities"
)

// definition is the request that all FenceController methods share. ListClusterFence has no cidrs.
const definition = `
name: "fence.proto" package: "fence" syntax: "proto3"
message_type {
  name: "CIDR"
  field { name: "cidr" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL }
}
message_type {
  name: "Request"
  field { name: "parameters" number: 1 type: TYPE_MESSAGE label: LABEL_REPEATED type_name: ".fence.Request.ParametersEntry" }
  field { name: "secrets" number: 2 type: TYPE_MESSAGE label: LABEL_REPEATED type_name: ".fence.Request.SecretsEntry"
    options { [csi.v1.csi_secret]: true } }
  field { name: "cidrs" number: 3 type: TYPE_MESSAGE label: LABEL_REPEATED type_name: ".fence.CIDR" }
  nested_type {
    name: "ParametersEntry" options { map_entry: true }
    field { name: "key" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL }
    field { name: "value" number: 2 type: TYPE_STRING label: LABEL_OPTIONAL }
  }
  nested_type {
    name: "SecretsEntry" options { map_entry: true }
    field { name: "key" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL }
    field { name: "value" number: 2 type: TYPE_STRING label: LABEL_OPTIONAL }
  }
}`

var request, errRequest = parse(definition)

func parse(definition string) (protoreflect.MessageDescriptor, error) {
	var file descriptorpb.FileDescriptorProto
	if err := prototext.Unmarshal([]byte(definition), &file); err != nil {
		return nil, fmt.Errorf("reading the definition of the fence's messages: %w", err)
	}
	parsed, err := protodesc.NewFile(&file, protoregistry.GlobalFiles)
	if err != nil {
		return nil, fmt.Errorf("building the fence's messages: %w", err)
	}
	return parsed.Messages().ByName("Request"), nil
}

// NewRequest returns an empty request to decode into.
func NewRequest() (proto.Message, error) {
	if errRequest != nil {
		return nil, errRequest
	}
	return dynamicpb.NewMessage(request), nil
}

// FenceRequest builds a request to fence or unfence cidrs at the storage cluster that parameters name.
func FenceRequest(cidrs []string, parameters, secrets map[string]string) (proto.Message, error) {
	m, err := NewRequest()
	if err != nil {
		return nil, err
	}
	reflected, fields := m.ProtoReflect(), request.Fields()
	for name, content := range map[protoreflect.Name]map[string]string{"parameters": parameters, "secrets": secrets} {
		entries := reflected.Mutable(fields.ByName(name)).Map()
		for k, v := range content {
			entries.Set(protoreflect.ValueOfString(k).MapKey(), protoreflect.ValueOfString(v))
		}
	}
	list := reflected.Mutable(fields.ByName("cidrs")).List()
	for _, cidr := range cidrs {
		block := list.AppendMutable().Message()
		block.Set(block.Descriptor().Fields().ByName("cidr"), protoreflect.ValueOfString(cidr))
	}
	return m, nil
}
