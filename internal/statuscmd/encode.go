package statuscmd

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf16"

	"sigs.k8s.io/yaml"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// encode prints the status as "json" or "yaml".
func encode(w io.Writer, s status.Status, format string) error {
	data, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	// encoding/json leaves characters as they are that a terminal acts on, or that YAML does not allow.
	var escaped strings.Builder
	for _, r := range string(data) {
		if r == '\n' || unicode.IsPrint(r) || format == "yaml" && utf16.RuneLen(r) > 1 {
			escaped.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&escaped, `\u%04x`, unit)
		}
	}
	if data = []byte(escaped.String() + "\n"); format == "yaml" {
		if data, err = yaml.JSONToYAML(data); err != nil {
			return err
		}
	}
	_, err = w.Write(data)
	return err
}
