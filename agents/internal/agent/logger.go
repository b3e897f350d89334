package agent

import (
	"cmp"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// maxLine bounds a line, which may quote a whole error page.
const maxLine = 1000

// A secret is also hidden word by word, because a server that quotes it may escape its special characters in any way.
var (
	wordOfSecret = regexp.MustCompile(`[A-Za-z0-9]{3,}`)
	wordOfHeader = regexp.MustCompile(`[A-Za-z0-9+/_-]{8,}`)
)

// logger prints each line once, and without secrets.
type logger struct {
	out io.Writer

	mu               sync.Mutex
	secrets, printed []string
}

func (l *logger) hideParameters(platform agentspec.Platform, values map[string]string) {
	for _, p := range platform.Parameters {
		value := values[p.Name]
		if !p.Secret || value == "" {
			continue
		}
		if platform.Name == agentspec.Proxmox && p.Name == agentspec.Token {
			_, value, _ = strings.Cut(strings.TrimPrefix(value, agentspec.ProxmoxHeaderPrefix), "=") // its realm, pve, is also in most names of hosts
		}
		quoted := strconv.Quote(value)
		l.hide([]string{value, quoted[1 : len(quoted)-1], url.QueryEscape(value), html.EscapeString(value)})
		l.hide(wordOfSecret.FindAllString(value, -1))
	}
}

// hideHeaders covers encoded passwords and sessions.
func (l *logger) hideHeaders(header http.Header) {
	for _, name := range []string{"Authorization", "Cookie", "CSRFPreventionToken"} {
		l.hide(wordOfHeader.FindAllString(header.Get(name), -1))
	}
}

func (l *logger) hide(secrets []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.secrets = append(l.secrets, secrets...)
	slices.SortFunc(l.secrets, func(a, b string) int { return cmp.Or(len(b)-len(a), cmp.Compare(a, b)) })
	l.secrets = slices.Compact(l.secrets)
}

func (l *logger) printf(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	line := fmt.Sprintf(format, args...)
	for _, secret := range l.secrets {
		line = strings.ReplaceAll(line, secret, "***")
	}
	// With a line break, a server's text could pass for a report.
	line = strings.Join(strings.Fields(line), " ")
	line = strings.ToValidUTF8(line[:min(len(line), maxLine)], "")
	if !slices.Contains(l.printed, line) {
		l.printed = append(l.printed, line)
		_, _ = fmt.Fprintln(l.out, line) // the exit code is the answer
	}
}
