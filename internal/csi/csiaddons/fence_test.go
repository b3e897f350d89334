package csiaddons

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// The expected bytes follow from fence.proto.
func TestFenceRequestOnTheWire(t *testing.T) {
	field := func(num protowire.Number, value []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(nil, num, protowire.BytesType), value)
	}
	entry := func(k, v string) []byte { return append(field(1, []byte(k)), field(2, []byte(v))...) }
	want := bytes.Join([][]byte{
		field(1, entry("clusterID", "a")), field(2, entry("userKey", "b")),
		field(3, field(1, []byte("10.0.0.1/32"))), field(3, field(1, []byte("fd00::1/128"))),
	}, nil)
	m, err := FenceRequest([]string{"10.0.0.1/32", "fd00::1/128"}, map[string]string{"clusterID": "a"}, map[string]string{"userKey": "b"})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := (proto.MarshalOptions{Deterministic: true}).Marshal(m); err != nil || !bytes.Equal(got, want) {
		t.Errorf("it is %x, %v; want %x", got, err, want)
	}
}
