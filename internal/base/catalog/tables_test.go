package catalog

import (
	"cmp"
	"flag"
	"os"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the table of drivers in the manual")

func row(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

func head(cells ...string) string { return row(cells...) + strings.Repeat("|---", len(cells)) + "|\n" }

func (d Driver) fenceName() string {
	return map[Fence]string{Detach: "`detach`", Network: "`network`"}[d.Fence]
}

func (d Driver) afterHang() string {
	switch {
	case d.Local:
		return "**Pods stay** with their data."
	case d.Loses != "":
		return "**Pods stay** while the machine is silent and has power, unless you [accept the loss](longhorn.md#a-move-can-lose-writes) of " + d.Loses + "."
	case d.fenceName() == "":
		return "Pods move by power."
	case d.Platform != nil && d.Platform.Agent == "":
		return "Pods move by " + d.fenceName() + "."
	}
	return "Pods move by " + d.fenceName() + " or power."
}

func (d Driver) afterPulledCord() string {
	switch {
	case d.Local:
		return d.afterHang()
	case d.Platform != nil && d.Platform.DetachNeedsHost:
		return "**Pods wait:** " + d.Platform.DeadHost
	case d.Platform != nil:
		return "**Pods may wait:** " + d.Platform.DeadHost
	case d.TurnOn != "":
		return "Left to " + d.OwnFailover + ", which is off by default, and [can lose writes](" + strings.ToLower(d.Title) + ".md)."
	case d.OwnFailover != "":
		return "Left to " + d.OwnFailover + ", so **keep that on**."
	case d.fenceName() == "":
		return "**Pods stay**, unless you run [Self Node Remediation](self-node-remediation.md)."
	case d.Fence == Detach:
		return "Pods move by `detach`, once you have [prepared the attacher](detach.md#prepare-the-attacher)."
	}
	return "Pods move by " + d.fenceName() + "."
}

func (d Driver) cautions() (list []string) {
	if d.MayMapLUNs() {
		list = append(list, "[reused LUNs](detach.md#the-volume-stays-off-the-node)")
	}
	if d.Fence == Detach && d.MayAttachAgain(true) {
		list = append(list, "[a frozen attacher](detach.md#an-attacher-that-freezes)")
	}
	if d.OnNodes {
		list = append(list, "[daemons on the nodes](../concepts/hold.md#storage-that-runs-on-the-nodes)")
	}
	return list
}

func (d Driver) whatHasRun() string {
	if strings.HasPrefix(d.Run, "its ") {
		return "only " + d.Run
	}
	return cmp.Or(d.Run, "untested")
}

func (d Driver) notes() string {
	text := "The driver " + d.Unpublish + "."
	if d.VendorFailover != "" {
		text += " " + d.VendorFailover + " can also move a pod off a dead node."
	}
	if cautions := d.cautions(); len(cautions) > 0 {
		text += " Read about " + strings.Join(cautions, " and ") + "."
	}
	return text
}

func TestTableOfDriversIsMadeFromTheCatalog(t *testing.T) {
	const (
		path   = "../../../docs/setup/choose-a-fence.md"
		marker = "<!-- make generate writes this table from internal/base/catalog. -->\n\n"
	)
	table := head("Storage", "Fence", "The node hangs, or is cut off", "The cord of the server, or of the VM's host, is pulled", "What has run", "Notes")
	for _, d := range Drivers {
		table += row(d.Title, cmp.Or(d.fenceName(), "none"), d.afterHang(), d.afterPulledCord(), d.whatHasRun(), d.notes())
	}
	page, err := os.ReadFile(path)
	before, rest, found := strings.Cut(string(page), marker)
	if !found {
		t.Fatalf("%s has no place for its table: %v", path, err)
	}
	_, after, _ := strings.Cut(rest, "\n\n")
	if want := before + marker + table + "\n" + after; *rewrite {
		if err := os.WriteFile(path, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
	} else if string(page) != want {
		t.Errorf("the table in %s is out of date; run make generate", path)
	}
}
