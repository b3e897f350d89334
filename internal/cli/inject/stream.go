package inject

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	kyaml "sigs.k8s.io/kustomize/kyaml/yaml"
)

// document is one YAML document or JSON value. Its text is printed as it came, unless an edit replaces it.
type document struct {
	// place is the file and the first line, for errors.
	place string
	// head is the "---" line before the text, if there is one.
	head, text string
}

// separator matches a line that begins a YAML document. YAML allows no such line inside a scalar.
var separator = regexp.MustCompile(`^---([ \t]+#.*)?\s*$|^---[ \t]+`)

// readDocuments splits a file. It also reads UTF-16, which PowerShell writes.
func readDocuments(name string, file io.Reader) ([]*document, error) {
	data, err := io.ReadAll(io.LimitReader(transform.NewReader(file, unicode.BOMOverride(transform.Nop)), maxInput+1))
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", name, err)
	}
	if len(data) > maxInput {
		return nil, fmt.Errorf("%s is larger than %d MiB; pass only the driver's manifests", name, maxInput>>20)
	}
	documents := splitJSON(string(data))
	if documents == nil {
		documents = splitYAML(string(data))
	}
	line := 1
	for _, d := range documents {
		line += strings.Count(d.head, "\n")
		d.place = fmt.Sprintf("the document that begins in line %d of %s", line, name)
		line += strings.Count(d.text, "\n")
	}
	return documents, nil
}

// splitJSON returns nil unless the text is a sequence of JSON values.
func splitJSON(text string) (documents []*document) {
	decoder := json.NewDecoder(strings.NewReader(text))
	for {
		start := decoder.InputOffset()
		err := decoder.Decode(new(json.RawMessage))
		if errors.Is(err, io.EOF) && documents != nil {
			documents[len(documents)-1].text += text[start:]
			return documents
		}
		if err != nil {
			return nil
		}
		documents = append(documents, &document{text: text[start:decoder.InputOffset()]})
	}
}

func splitYAML(text string) (documents []*document) {
	head, start, end := "", 0, 0
	for line := range strings.Lines(text) {
		if next := separator.FindString(line); next != "" {
			documents = append(documents, &document{head: head, text: text[start:end]})
			head, start = next, end+len(next)
		}
		end += len(line)
	}
	return append(documents, &document{head: head, text: text[start:]})
}

// separate makes the documents of several files one YAML stream.
func separate(documents []*document) {
	for _, d := range documents {
		if d.head+d.text == "" {
			continue
		}
		if d.head == "" {
			d.head = "---\n"
		}
		if !strings.HasSuffix(d.head+d.text, "\n") {
			d.text += "\n"
		}
	}
}

func joinDocuments(documents []*document) string {
	var out strings.Builder
	for _, d := range documents {
		out.WriteString(d.head + d.text)
	}
	return out.String()
}

func (d *document) isJSON() bool { return json.Valid([]byte(d.text)) }

// rewrite changes the document's tree. The new text keeps the format, the comments and the line endings.
func (d *document) rewrite(change func(root *kyaml.RNode) error) error {
	root, err := d.parse()
	if err != nil {
		return err
	}
	if err := change(root); err != nil {
		return err
	}
	text, err := d.format(root)
	if strings.Contains(d.text, "\r\n") {
		text = strings.ReplaceAll(text, "\n", "\r\n")
	}
	d.text = text
	return err
}

func (d *document) parse() (*kyaml.RNode, error) {
	if d.isJSON() {
		root := &kyaml.RNode{}
		return root, root.UnmarshalJSON([]byte(d.text))
	}
	root, err := kyaml.Parse(strings.ReplaceAll(d.text, "\r\n", "\n"))
	if err != nil {
		return nil, err
	}
	// A container that goes may define an anchor that another one uses. The copy shares no nodes between them.
	if err := root.DeAnchor(); err != nil {
		return nil, err
	}
	return kyaml.NewRNode(kyaml.CopyYNode(root.Document())), nil
}

func (d *document) format(root *kyaml.RNode) (string, error) {
	if d.isJSON() {
		data, err := json.MarshalIndent(root, "", "    ")
		return string(data) + "\n", err
	}
	unfold(root.YNode())
	var out bytes.Buffer
	indent := kyaml.SequenceIndentStyle(kyaml.DeriveSeqIndentStyle(strings.ReplaceAll(d.text, "\r\n", "\n")))
	err := kyaml.NewEncoderWithOptions(&out, &kyaml.EncoderOptions{SeqIndent: indent}).Encode(root.Document())
	return out.String(), err
}

// unfold turns folded scalars (>) into literal ones (|). The encoder would add line breaks to some of them.
func unfold(node *kyaml.Node) {
	if node.Style&kyaml.FoldedStyle != 0 {
		node.Style = kyaml.LiteralStyle
	}
	for _, child := range node.Content {
		unfold(child)
	}
}
