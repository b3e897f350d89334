package docs

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// ownURL begins a link to this repository from a page that is also shown elsewhere, such as the chart's README.
const ownURL = "https://github.com/ha-sidecar/ha-sidecar/blob/main/"

var (
	link        = regexp.MustCompile(`\]\(([^)]*?)(?: "[^"]*")?\)`)
	reference   = regexp.MustCompile(`\]\[([^\]]+)\]`)
	codeBlock   = regexp.MustCompile("(?s)```.*?```")
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor = regexp.MustCompile(`[^a-z0-9 _-]`)
	sourceFile  = regexp.MustCompile(`\.(go|ya?ml|json|tpl|txt|sh|mk)$|^(Makefile|Dockerfile)`)
	// pageName is a page as a comment or a message names it. Behind a slash, it is another project's.
	pageName = regexp.MustCompile(`(?:^|[^/]|\.\./)(docs/[a-z0-9/-]+\.md(?:#[a-z0-9-]+)?)`)
)

func TestLinksLeadSomewhere(t *testing.T) {
	root, err := rig.Root()
	rig.Must(t, err)
	for path, text := range pages(t, root) {
		text = codeBlock.ReplaceAllString(text, "")
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			var err error
			switch target, ours := strings.CutPrefix(m[1], ownURL); {
			case ours:
				err = resolve(root, target)
			case strings.HasPrefix(target, "#"):
				err = resolve(filepath.Dir(path), filepath.Base(path)+target)
			case !strings.Contains(target, "://"):
				err = resolve(filepath.Dir(path), target)
			}
			if err != nil {
				t.Errorf("%s: %v", path, err)
			}
		}
		for _, m := range reference.FindAllStringSubmatch(text, -1) {
			if !strings.Contains(text, "\n["+m[1]+"]: ") {
				t.Errorf("%s: the reference [%s] is not defined", path, m[1])
			}
		}
	}
}

func TestPagesNamedInSourcesExist(t *testing.T) {
	root, err := rig.Root()
	rig.Must(t, err)
	for path, text := range tree(t, root, sourceFile) {
		for _, m := range pageName.FindAllStringSubmatch(text, -1) {
			if err := resolve(root, m[1]); err != nil {
				t.Errorf("%s: %v", path, err)
			}
		}
	}
}

// resolve checks that a target names a file below dir and, after a #, one of its headings.
func resolve(dir, target string) error {
	file, anchor, _ := strings.Cut(target, "#")
	if anchor == "" {
		_, err := os.Stat(filepath.Join(dir, file))
		return err
	}
	content, err := os.ReadFile(filepath.Join(dir, file))
	if err == nil && !slices.Contains(anchors(string(content)), anchor) {
		return fmt.Errorf("%s has no heading for #%s", file, anchor)
	}
	return err
}

// anchors are the names of a page's headings in links.
func anchors(text string) []string {
	var all []string
	for _, h := range heading.FindAllStringSubmatch(codeBlock.ReplaceAllString(text, ""), -1) {
		all = append(all, strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-"))
	}
	return all
}
