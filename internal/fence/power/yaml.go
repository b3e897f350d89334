package power

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

const backslashAdvice = "put a value with a backslash in single quotes, because double quotes make it an escape"

var booleans = map[string]bool{"true": true, "yes": true, "on": true, "1": true, "false": false, "no": false, "off": false, "0": false}

func parseDocument(content []byte) (*yaml.Node, error) {
	var document, next yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	err := decoder.Decode(&document)
	if errors.Is(err, io.EOF) {
		return nil, errors.New("line 1: the file is empty; it needs a list named devices")
	}
	if err == nil {
		err = decoder.Decode(&next)
	}

	switch {
	case errors.Is(err, io.EOF), err == nil && next.Content[0].ShortTag() == "!!null":
		return document.Content[0], nil
	case err == nil:
		return nil, errorAt(&next, "a second document begins here; put all devices into one list")
	}

	// This message has no line, and quotes a password that begins with a star.
	if _, anchor, found := strings.Cut(err.Error(), "unknown anchor '"); found {
		anchor, _, _ = strings.Cut(anchor, "'")
		before, _, _ := bytes.Cut(content, []byte("*"+anchor))
		return nil, fmt.Errorf("line %d: a value that begins with * refers to no anchor; put it in quotes if it is text", 1+bytes.Count(before, []byte("\n")))
	}

	message := strings.TrimPrefix(err.Error(), "yaml: ")
	if !strings.HasPrefix(message, "line ") {
		message = "line 1 or later: " + message
	}
	if strings.Contains(message, "escape") || strings.Contains(message, "hexdecimal") {
		return nil, fmt.Errorf("%s; %s", message, backslashAdvice)
	}
	return nil, fmt.Errorf("%s; check the indentation, and put values with special characters in quotes", message)
}

// fieldsOf returns the values of a mapping. If keys are given, it refuses others.
func fieldsOf(mapping *yaml.Node, keys ...string) (map[string]*yaml.Node, error) {
	var decoded map[string]yaml.Node
	if mapping.Kind != yaml.MappingNode || mapping.Decode(&decoded) != nil {
		return nil, errorAt(mapping, "expected lines of the form KEY: VALUE, with each key once; put a {{placeholder}} in quotes")
	}

	fields := map[string]*yaml.Node{}
	for _, key := range slices.Sorted(maps.Keys(decoded)) {
		value := decoded[key]
		if len(keys) > 0 && !slices.Contains(keys, key) {
			return nil, errorAt(keyOf(mapping, key), "unknown key; the keys here are %s", strings.Join(keys, ", "))
		}
		fields[key] = dealias(&value)
	}
	return fields, nil
}

// keyOf returns the node of a key, or the mapping if the key was merged into it.
func keyOf(mapping *yaml.Node, key string) *yaml.Node {
	for pair := range slices.Chunk(mapping.Content, 2) {
		if pair[0].Value == key {
			return pair[0]
		}
	}
	return mapping
}

func dealias(node *yaml.Node) *yaml.Node { return cmp.Or(node.Alias, node) }

func errorAt(node *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("line %d: %w", node.Line, fmt.Errorf(format, args...))
}

// parseBool returns fallback if the key is missing.
func parseBool(fields map[string]*yaml.Node, key string, fallback bool) (bool, error) {
	if fields[key] == nil {
		return fallback, nil
	}
	value, valid := booleans[wordOf(fields[key])]
	if !valid {
		return false, errorAt(fields[key], "%s must be true or false", key)
	}
	return value, nil
}

// parseDuration returns fallback if the key is missing.
func parseDuration(fields map[string]*yaml.Node, key string, least, fallback time.Duration) (time.Duration, error) {
	if fields[key] == nil {
		return fallback, nil
	}
	value, err := time.ParseDuration(wordOf(fields[key]))
	if err != nil || value < least {
		return 0, errorAt(fields[key], "%s must be at least %v and have a unit, as in 90s or 3m", key, least)
	}
	return value, nil
}

// wordOf returns a value in which case and blanks mean nothing.
func wordOf(node *yaml.Node) string { return strings.ToLower(strings.TrimSpace(node.Value)) }
