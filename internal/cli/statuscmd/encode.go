package statuscmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"unicode"
	"unicode/utf16"

	"go.yaml.in/yaml/v3"
)

// Encode prints an object of pkg/status as "json" or "yaml".
func Encode(w io.Writer, object any, format string) error {
	data, err := json.MarshalIndent(object, "", "  ")
	if err != nil {
		return err
	}
	if data = escape(append(data, '\n'), format); format == "yaml" {
		if data, err = toYAML(data); err != nil {
			return err
		}
		data = escape(data, format)
	}
	_, err = w.Write(data)
	return err
}

// escape replaces the characters that a terminal acts on, of which both encoders leave some as they are. They
// must be within double quotes.
func escape(data []byte, format string) []byte {
	var out bytes.Buffer
	for _, r := range string(data) {
		switch high, low := utf16.EncodeRune(r); {
		case r == '\n' || unicode.IsPrint(r):
			out.WriteRune(r)
		case utf16.RuneLen(r) == 1:
			fmt.Fprintf(&out, `\u%04x`, r)
		case format == "yaml":
			fmt.Fprintf(&out, `\U%08x`, r)
		default:
			fmt.Fprintf(&out, `\u%04x\u%04x`, high, low)
		}
	}
	return out.Bytes()
}

// toYAML converts JSON to YAML, and keeps the order of the fields. sigs.k8s.io/yaml does not fit: it prints a character
// such as U+202E without quotes, where no escape can replace it.
func toYAML(data []byte) ([]byte, error) {
	var root yaml.Node
	if err := yaml.Unmarshal(data, &root); err != nil {
		return nil, err
	}
	unquote(&root)
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	encoder.CompactSeqIndent()
	err := errors.Join(encoder.Encode(&root), encoder.Close())
	return out.Bytes(), err
}

// needsQuotes matches what escape may change, and what kubectl's YAML 1.1 may read as no string.
var needsQuotes = regexp.MustCompile(`(?i)[^ -~]|^[^a-z]|^(y|n|yes|no|on|off|)$`)

// unquote leaves the style of a node and its children to the encoder, where that is safe.
func unquote(node *yaml.Node) {
	if node.Kind != yaml.ScalarNode || !needsQuotes.MatchString(node.Value) {
		node.Style = 0
	}
	for _, child := range node.Content {
		unquote(child)
	}
}
