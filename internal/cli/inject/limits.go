package inject

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"

	kyaml "sigs.k8s.io/kustomize/kyaml/yaml"
	"sigs.k8s.io/yaml"
)

// The limits are far above any driver's manifests.
const (
	// maxInput is the size of the largest file.
	maxInput = 64 << 20
	// maxDocument is that of the largest document, whose tree needs some 50 times as much memory. The API server takes
	// objects of up to 3 MiB.
	maxDocument = 8 << 20
	// maxDepth bounds the nesting. The indentation of the output grows with its square.
	maxDepth = 200
)

// asJSON converts a document that is within the limits. A short text may stand for a large document, by its aliases or
// by the indentation that it lacks.
func (d *document) asJSON() ([]byte, error) {
	tooLarge := fmt.Errorf("%s is larger than %d MiB when written out; pass only the driver's manifests, each object as a document of its own", d.place, maxDocument>>20)
	if len(d.text) > maxDocument {
		return nil, tooLarge
	}

	data := []byte(d.text)
	if !d.isJSON() {
		if expandedSize(data) > maxDocument {
			return nil, tooLarge
		}

		var err error
		if data, err = yaml.YAMLToJSON(data); err != nil {
			return nil, fmt.Errorf("%s is no valid Kubernetes object: %w", d.place, err)
		}
	}

	switch depth, indentation := nestingOf(data); {
	case depth > maxDepth:
		return nil, fmt.Errorf("%s is nested more than %d levels deep; pass only the driver's manifests", d.place, maxDepth)
	case d.isJSON() && indentation > maxDocument:
		return nil, tooLarge
	}
	return data, nil
}

// expandedSize returns about how long YAML is with each alias replaced, or any size above maxDocument.
func expandedSize(data []byte) (size int) {
	var root kyaml.Node
	_ = kyaml.Unmarshal(data, &root) // the conversion reports the error

	// Each node adds to the size, so this also ends for an alias that contains itself.
	for pending := []*kyaml.Node{&root}; len(pending) > 0 && size <= maxDocument; {
		node := pending[len(pending)-1]
		pending = append(pending[:len(pending)-1], node.Content...)
		if node.Alias != nil {
			pending = append(pending, node.Alias)
		}
		size += len(node.Value) + len(node.Content)
	}
	return size
}

// nestingOf returns how deeply valid JSON is nested, and about how many blanks indent it.
func nestingOf(data []byte) (deepest, indentation int) {
	depth := 0
	for token := range tokensOf(data) {
		switch token {
		case json.Delim('{'), json.Delim('['):
			depth++
		case json.Delim('}'), json.Delim(']'):
			depth--
		}
		deepest = max(deepest, depth)
		indentation += 2 * depth // most lines have a key and a value, and four blanks for each level
	}
	return deepest, indentation
}

// tokensOf yields the tokens of valid JSON.
func tokensOf(data []byte) iter.Seq[json.Token] {
	return func(yield func(json.Token) bool) {
		decoder := json.NewDecoder(bytes.NewReader(data))
		decoder.UseNumber()
		for {
			token, err := decoder.Token()
			if err != nil || !yield(token) {
				return
			}
		}
	}
}
