package statuscmd

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestTerminalDecidesColorAndWidth(t *testing.T) {
	terminal, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer terminal.Close()
	t.Setenv("WT_SESSION", "")
	for _, c := range []struct {
		flag, term, noColor string
		columns             uint16
		color               bool
		width               int
	}{
		{"auto", "xterm", "", 80, true, 80},
		{"auto", "xterm", "1", 200, false, maxWidth},
		{"auto", "dumb", "", 0, false, defaultWidth},
		{"never", "xterm", "", 10, false, minWidth},
		{"always", "dumb", "1", 80, true, 80},
	} {
		t.Setenv("TERM", c.term)
		t.Setenv("NO_COLOR", c.noColor)
		err := unix.IoctlSetWinsize(int(terminal.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: c.columns})
		if p := (&options{color: c.flag}).printerFor(terminal); p.color != c.color || p.width != c.width || err != nil {
			t.Errorf("%+v: color %t, width %d, %v", c, p.color, p.width, err)
		}
	}
}
