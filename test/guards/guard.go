package main

import (
	"fmt"
	"strconv"
	"strings"
)

// guard is one file of this folder.
type guard struct {
	name  string
	what  string
	tests []testName
	crash bool
	edits []edit
}

type testName struct{ pkg, name string }

// edit replaces code in one declaration.
type edit struct {
	pkg, decl string
	nth       int // which match, counting from 1; 0 if it is unique
	old, new  string
}

// parseGuard reads a guard file, whose format the package comment describes.
func parseGuard(name, text string) (*guard, error) {
	g := &guard{name: name}
	for i, line := range strings.Split(text, "\n") {
		if err := g.add(line); err != nil {
			return nil, fmt.Errorf("guard %s, line %d: %w", name, i+1, err)
		}
	}
	switch {
	case g.what == "" || len(g.tests) == 0 || len(g.edits) == 0:
		return nil, fmt.Errorf("guard %s: it lacks a guard:, test: or in: line", name)
	default:
		for _, e := range g.edits {
			if strings.TrimSpace(e.old) == "" {
				return nil, fmt.Errorf("guard %s: no line with - follows %q", name, "in: "+e.pkg+" "+e.decl)
			}
		}
		return g, nil
	}
}

func (g *guard) add(line string) error {
	if strings.TrimSpace(line) == "" {
		return nil
	}
	if sign := line[0]; sign == '-' || sign == '+' {
		if len(g.edits) == 0 {
			return fmt.Errorf("code before the first in: line")
		}
		e, code := &g.edits[len(g.edits)-1], strings.TrimPrefix(line[1:], " ")+"\n"
		switch {
		case sign == '+':
			e.new += code
		case e.new != "":
			return fmt.Errorf("a line with - after one with +: a second place needs an in: line of its own")
		default:
			e.old += code
		}
		return nil
	}
	key, value, _ := strings.Cut(line, ":")
	value = strings.TrimSpace(value)
	fields := strings.Fields(value)
	switch {
	case key == "guard" && value != "":
		g.what = value
	case key == "test" && len(fields) == 2:
		g.tests = append(g.tests, testName{fields[0], fields[1]})
	case key == "expect" && value == "crash":
		g.crash = true
	case key == "in" && len(fields) == 2:
		g.edits = append(g.edits, edit{pkg: fields[0], decl: fields[1]})
	case key == "in" && len(fields) == 3:
		nth, err := strconv.Atoi(fields[2])
		if err != nil || nth < 1 {
			return fmt.Errorf("%q is no number of a place", fields[2])
		}
		g.edits = append(g.edits, edit{pkg: fields[0], decl: fields[1], nth: nth})
	default:
		return fmt.Errorf("cannot read %q; want guard: TEXT, test: PACKAGE TEST, expect: crash, in: PACKAGE FUNCTION [NUMBER], - CODE or + CODE", line)
	}
	return nil
}
