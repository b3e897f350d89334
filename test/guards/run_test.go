package main

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// product is a sample module with guards, some of them faulty.
var product = map[string]string{
	"go.mod": "module product\n\ngo 1.27.0\n",
	"p/p.go": `package p

import (
	"errors"
	"strings"
)

const limit = 100

func Open(names map[string]bool, name string) error {
	clean := strings.TrimSpace(name)
	if used, ok := names[clean]; ok && used {
		return errors.New("in use")
	}
	if len(name) > limit {
		return errors.New("too long")
	}
	return nil
}
`,
	"p/p_test.go": `package p

import (
	"os"
	"testing"
)

func TestUsed(t *testing.T) {
	if Open(map[string]bool{"a": true}, " a") == nil {
		if err := os.WriteFile("failed", nil, 0o600); err != nil {
			t.Error(err)
		}
		t.Error("opened twice")
	}
}

func TestLong(t *testing.T) { _ = Open(nil, "a") }

func TestLimit(t *testing.T) {
	if limit > 100 {
		t.Error("names are too long")
	}
}

func TestRed(t *testing.T) { t.Error("always") }
`,
	"test/guards/used.guard": "guard: what is in use is not opened\ntest: ./p TestUsed\nin: ./p Open\n" +
		"- if used, ok := names[clean]; ok && used {\n- \treturn errors.New(\"in use\")\n- }\n",
	"test/guards/long.guard": "guard: a long name is refused\ntest: ./p TestLong\nin: ./p Open\n" +
		"- len(name) > limit\n+ false\n",
	"test/guards/limit.guard": "guard: a name has 100 bytes at most\ntest: ./p TestLimit\nin: ./p limit\n" +
		"- 100\n+ 1000\n",
	"test/guards/red.guard": "guard: a long name is refused\ntest: ./p TestRed\nin: ./p Open\n" +
		"- len(name) > limit\n+ false\n",
	"test/guards/lost.guard": "guard: an empty name is refused\ntest: ./p TestLong\nin: ./p Open\n" +
		"- len(name) == 0\n+ false\n",
	"test/guards/moved.guard": "guard: a long name is refused\ntest: ./p TestLong\nin: ./q Open\n" +
		"- len(name) > limit\n+ false\n",
	"test/guards/broken.guard": "guard: a long name is refused\ntest: ./p TestLong\nin: ./p Open\n" +
		"- len(name) > limit\n+ length\n",
	"test/guards/untested.guard": "guard: a long name is refused\ntest: ./p TestNone\nin: ./p Open\n" +
		"- len(name) > limit\n+ false\n",
}

func writeProduct(t *testing.T) (root string) {
	root = t.TempDir()
	for name, text := range product {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

// cutProduct removes the named guards from the sample module, or all.
func cutProduct(t *testing.T, root string, names ...string) ([]cut, []*file) {
	t.Helper()
	guards, err := readGuards(filepath.Join(root, folder), names)
	if err != nil {
		t.Fatal(err)
	}
	code, err := load(t.Context(), root, guards)
	if err != nil {
		t.Fatal(err)
	}
	var cuts []cut
	for _, g := range guards {
		cuts = append(cuts, g.removeGuard(code))
	}
	files, err := together(cuts)
	if err != nil {
		t.Fatal(err)
	}
	return cuts, files
}

func TestRun(t *testing.T) {
	root := writeProduct(t)
	cuts, files := cutProduct(t, root, "used", "limit", "long", "lost", "untested")
	var out, log bytes.Buffer
	r := runner{root: root, temp: t.TempDir(), workers: 2, out: &out, log: &log}
	ok, err := r.run(t.Context(), cuts, files)
	if ok || err != nil {
		t.Errorf("got %v, %v, want survivors; log:\n%s", ok, err, &log)
	}
	lines := strings.Split(out.String(), "\n")
	for i, want := range []string{
		"caught    used                             what is in use is not opened (./p TestUsed)",
		"caught    limit                            a name has 100 bytes at most (./p TestLimit)",
		"SURVIVED  long                             a long name is refused (TestLong passes without it)",
		"SURVIVED  lost                             an empty name is refused (Open in ./p does not have the code ",
		"SURVIVED  untested                         a long name is refused (./p has no test TestNone)",
		"5 guards: 2 caught, 3 survived",
	} {
		if i >= len(lines) || !strings.HasPrefix(lines[i], want) {
			t.Errorf("line %d is not %q in\n%s%s", i, want, &out, &log)
		}
	}
	left, err := filepath.Glob(filepath.Join(root, "p", "*"))
	if err != nil || len(left) != 2 {
		t.Errorf("the tests left files in the tree: %v, %v", left, err)
	}
}

func TestRunNeedsTestsThatPass(t *testing.T) {
	root := writeProduct(t)
	cuts, files := cutProduct(t, root, "red")
	var out bytes.Buffer
	r := runner{root: root, temp: t.TempDir(), workers: 1, out: &out, log: &out}
	if _, err := r.run(t.Context(), cuts, files); err == nil || err.Error() != "./p: TestRed fails although no guard is out" {
		t.Errorf("got %v, want an error that the tests fail", err)
	}
}

func TestCheckMatches(t *testing.T) {
	cuts, _ := cutProduct(t, writeProduct(t))
	var out bytes.Buffer
	if checkMatches(cuts, &out) {
		t.Error("all guards have their place")
	}
	for _, want := range []string{
		"guard lost: Open in ./p does not have the code",
		"guard broken: does not compile: ",
		"guard untested: ./p has no test TestNone",
		"guard moved: ./q has no Open",
		"8 guards: 4 have their place, 4 do not",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in\n%s", want, &out)
		}
	}
}

func TestSurvived(t *testing.T) {
	failed := errors.New("exit status 1")
	for _, c := range []struct {
		name, log, want string
		crash           bool
		err             error
	}{
		{"fails", "=== RUN   TestA\n--- FAIL: TestA (0.00s)\nFAIL\n", "", false, failed},
		{"passes", "=== RUN   TestA\n--- PASS: TestA (0.00s)\nPASS\n", "TestA passes without it", false, nil},
		{"hangs", "=== RUN   TestA\npanic: test timed out after 1m0s\n", "TestA hangs without it", false, failed},
		{"hangs, not crashes", "=== RUN   TestA\npanic: test timed out after 1m0s\n", "TestA hangs without it", true, failed},
		{"crashes", "=== RUN   TestA\n--- FAIL: TestA (0.00s)\npanic: nil map\n", "TestA ends without a failed assertion", false, failed},
		{"crashes as expected", "=== RUN   TestA\npanic: nil map\n", "", true, failed},
		{"does not crash", "=== RUN   TestA\n--- FAIL: TestA (0.00s)\nFAIL\n", "TestA does not crash without it", true, failed},
		{"another fails", "=== RUN   TestA\n--- FAIL: TestAB (0.00s)\nFAIL\n", "TestA ends without a failed assertion", false, failed},
		{"does not start", "", "TestA ends without a failed assertion", false, failed},
	} {
		if got := survived("TestA", c.crash, []byte(c.log), c.err); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
