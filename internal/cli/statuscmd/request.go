package statuscmd

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// maxErrorBody bounds what is read of an answer that is no report.
const maxErrorBody = 1024

var errNoPage = errors.New("it does not serve " + status.Path + ", so it is another program")

// queryError is the leader's answer to a query about an object that does not exist.
type queryError string

func (e queryError) Error() string { return string(e) }

// requestAt reads the report of a process that is not reached through the API server.
func requestAt(ctx context.Context, address string, query url.Values) (report status.Report, err error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", strings.TrimSuffix(strings.TrimPrefix(address, "http://"), "/"))
	if err != nil {
		return report, fmt.Errorf("connecting to --address: %w", cmp.Or(context.Cause(ctx), err))
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if report, err = request(ctx, conn, query); err != nil {
		return report, fmt.Errorf("asking %s: %w", address, cmp.Or(context.Cause(ctx), err))
	}
	return report, nil
}

// request reads a report over a connection. It uses no http.Transport, because the stream of a port-forward is no
// net.Conn, and because forward must recognize a closed stream by io.ErrUnexpectedEOF.
func request(ctx context.Context, conn io.ReadWriter, query url.Values) (report status.Report, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://localhost"+status.Path+"?"+query.Encode(), nil)
	if err != nil {
		return report, fmt.Errorf("preparing the request: %w", err)
	}
	req.Header.Set("Accept-Encoding", "gzip")
	if err := req.Write(conn); err != nil {
		return report, fmt.Errorf("sending the request: %w", err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), req)
	if err != nil {
		return report, fmt.Errorf("waiting for the answer: %w", err)
	}
	defer func() { _ = resp.Body.Close() }()
	body := io.Reader(resp.Body)
	if resp.StatusCode != http.StatusOK {
		message, _ := io.ReadAll(io.LimitReader(body, maxErrorBody))
		return report, errorOf(resp, strings.TrimSpace(string(message)))
	}
	if resp.Header.Get("Content-Type") != "application/json" {
		return report, errNoPage
	}
	if resp.Header.Get("Content-Encoding") == "gzip" {
		if body, err = gzip.NewReader(body); err != nil {
			return report, fmt.Errorf("reading the report: %w", err)
		}
	}
	if err := json.NewDecoder(body).Decode(&report); err != nil {
		return report, fmt.Errorf("reading the report: %w", err)
	}
	if report.APIVersion != status.APIVersion {
		return report, errNoPage
	}
	return report, nil
}

func errorOf(resp *http.Response, message string) error {
	switch resp.StatusCode {
	case http.StatusNotFound:
		return errNoPage
	case http.StatusUnprocessableEntity:
		return queryError(message)
	}
	return fmt.Errorf("%s: %s", resp.Status, message)
}
