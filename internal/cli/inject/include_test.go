package inject

import (
	"strings"
	"testing"
)

func TestIncludeKeepsTheWarningsAndNotes(t *testing.T) {
	inputs := []string{strings.ReplaceAll(driverWith("csi-attacher"), "a.example.com", "driver.longhorn.io"), driverWith("csi-attacher --automaxprocs; podmon")}
	for _, name := range fixtures {
		inputs = append(inputs, fixture(t, name))
	}

	for _, input := range inputs {
		_, report, _ := run(input)
		report, _, _ = strings.Cut(report, "Next:")
		_, notes, found := strings.Cut(report, "Warnings:")
		if !found {
			_, notes, _ = strings.Cut(report, "Notes:")
		}

		_, got, _ := run(input, "-o=include")
		wantWords(t, got, strings.Replace(notes, "--fence", "haSidecar.failover.fence", 1), "!Changes to the manifests")
	}
}

func TestIncludeHasShortLinesWithOneFlagEach(t *testing.T) {
	for _, name := range fixtures {
		for line := range strings.Lines(inject(t, fixture(t, name), "-o=include")) {
			if len(line) > 120 || strings.Count(line, `"--`) > 1 {
				t.Errorf("%s has the line %s", name, line)
			}
		}
	}
}
