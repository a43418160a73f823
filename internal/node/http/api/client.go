package api

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/login"
)

// HTTPS is the prefix of an address that is reached with TLS.
const HTTPS = "https://"

const (
	headerTimeout = 10 * time.Second // a node responds to most requests within this time
	eventSilence  = 40 * time.Second // a node sends at least a keep-alive every 15 s
	busyPause     = 250 * time.Millisecond

	maxResponseBytes = 256 << 20
	maxProblemBytes  = 64 << 10
	maxEventBytes    = 1 << 20
)

// Client calls the HTTP API of one node. It keeps no connection, because most callers send one
// request to each node.
type Client struct {
	Addr string      // host:port, with the prefix HTTPS for TLS
	TLS  *tls.Config // nil for the default
	// Dial opens connections; nil for the default.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Patience is how long to wait for a response, if that is longer than 10 seconds.
	Patience time.Duration
	// User and Password authenticate requests; they are empty for none.
	User, Password string
	// Token returns a bearer token, which takes precedence over User; nil for none.
	Token func(context.Context) (string, error)
	// Unauthorized replaces the node's reason for status 401, if the caller knows the cause.
	Unauthorized string
}

// CommandClientID is the Kafka client ID of chronik's commands.
const CommandClientID = "chronik-cli"

// StaleHeader is set in the response to /readyz by a node whose metadata may be outdated. Such a
// node is ready if it serves partitions without a controller.
const StaleHeader = "Chronik-Stale"

// ClusterHeader has the cluster's ID in the response to /healthz, once the node knows it.
const ClusterHeader = "Chronik-Cluster-Id"

// Busy begins the error of a request that has not run, because too many others are in progress.
const Busy = "too many requests in progress"

// ErrFileFailed is the response to /readyz?file=applied if waiting will not help.
var ErrFileFailed = errors.New("apply.file cannot be applied; the node's log has the reason")

// StatusError is a node's response with another status than 200.
type StatusError struct {
	Status int
	Text   string
}

func (e *StatusError) Error() string { return e.Text }

// Status returns the status of the [StatusError] in err, or 0 if err has none.
func Status(err error) int {
	if e, ok := errors.AsType[*StatusError](err); ok {
		return e.Status
	}
	return 0
}

// LacksRoute reports whether a node of an earlier release has not known the route of a request.
func LacksRoute(err error, method string) bool {
	return Status(err) == http.StatusNotFound && strings.Contains(err.Error(), "there is no "+method+" ")
}

// URL returns the node's URL, without a path.
func (c Client) URL() string {
	if strings.HasPrefix(c.Addr, HTTPS) {
		return c.Addr
	}
	return "http://" + c.Addr
}

// PathSegment escapes a name, which may be any text, for a path.
func PathSegment(name string) string {
	if name == "." || name == ".." { // a server would resolve these
		return strings.Repeat("%2E", len(name))
	}
	return url.PathEscape(name)
}

// Get requests a path, which may have a query, and decodes the JSON body into response.
func (c Client) Get(ctx context.Context, path string, response any) error {
	body, err := c.Open(ctx, path)
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()
	if err := json.NewDecoder(io.LimitReader(body, maxResponseBytes)).Decode(response); err != nil {
		return fmt.Errorf("decode the response of %s: %w", c.URL()+path, err)
	}
	return nil
}

// ClusterID returns the ID of the node's cluster. It sends no credentials. The error has a [Status]
// if the server responds without [ClusterHeader].
func (c Client) ClusterID(ctx context.Context) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.URL()+"/healthz", nil)
	if err != nil {
		return "", err
	}
	resp, err := Client{TLS: c.TLS, Dial: c.Dial}.do(req)
	if err != nil {
		return "", unwrapURL(err)
	}
	_ = resp.Body.Close()
	if id := resp.Header.Get(ClusterHeader); id != "" {
		return id, nil
	}
	return "", &StatusError{http.StatusNotFound, c.URL() + " reports no cluster ID; is it a chronik node?"}
}

// Open is like Get, but returns the body, which the caller must close.
func (c Client) Open(ctx context.Context, path string) (io.ReadCloser, error) {
	url := c.URL() + path
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := c.do(req)
	if err != nil {
		return nil, fmt.Errorf("get %s: %w", url, unwrapURL(err))
	}
	if resp.StatusCode != http.StatusOK {
		defer func() { _ = resp.Body.Close() }()
		return nil, c.refusal(resp)
	}
	return resp.Body, nil
}

// Change sends a request that changes the cluster, with body as JSON unless it is nil. While the
// node is [Busy], it tries again for as long as it would wait for a response, so that a script can
// pause many groups at once.
func (c Client) Change(ctx context.Context, method, path string, body any) (result ResultView, err error) {
	err = c.ChangeInto(ctx, method, path, body, &result)
	return result, err
}

// ChangeInto is like Change, for a route with another response.
func (c Client) ChangeInto(ctx context.Context, method, path string, body, result any) error {
	deadline := time.Now().Add(max(headerTimeout, c.Patience))
	for {
		err := c.changeOnce(ctx, method, path, body, result)
		busy := Status(err) == http.StatusServiceUnavailable && strings.HasPrefix(err.Error(), Busy)
		if !busy || time.Now().After(deadline) {
			return err
		}
		time.Sleep(busyPause) // if ctx ends meanwhile, the next attempt fails
	}
}

func (c Client) changeOnce(ctx context.Context, method, path string, body, result any) (err error) {
	var text []byte
	if body != nil {
		if text, err = json.Marshal(body); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, c.URL()+path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	req.GetBody = nil // a redirect must not carry secrets to another host
	resp, err := c.do(req)
	if err != nil {
		return fmt.Errorf("%s %s: %w", method, req.URL, unwrapURL(err))
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusCreated {
		return c.refusal(resp)
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxResponseBytes)).Decode(result); err != nil {
		return fmt.Errorf("decode the response of %s: %w", req.URL, err)
	}
	return nil
}

// Events streams events and calls each with the JSON of every [EventView]. It starts behind the
// event whose ID is after, or with new events if after is empty, and runs until the stream ends or
// each fails. It returns the last ID, with which the caller can resume at any node. The end of a
// stream is an error only if the node has sent nothing.
func (c Client) Events(ctx context.Context, after string, each func(data []byte) error) (last string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.URL()+"/v1/events", nil)
	if err != nil {
		return after, err
	}
	if after != "" {
		req.Header.Set("Last-Event-ID", after)
	}
	resp, err := c.do(req)
	if err != nil {
		return after, fmt.Errorf("watch at %s: %w", c.URL(), unwrapURL(err))
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return after, c.refusal(resp)
	}
	silence := time.AfterFunc(eventSilence, cancel)
	defer silence.Stop()
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, maxEventBytes)
	id, received := "", false
	for lines.Scan() {
		silence.Reset(eventSilence)
		received = true
		name, value, _ := strings.Cut(lines.Text(), ": ")
		switch name {
		case "id":
			id = value
		case "data":
			if err := each([]byte(value)); err != nil {
				return after, err
			}
		case "": // the end of an event, or of the stream's initial ID
			if id != "" {
				after, id = id, ""
			}
		}
	}
	if received {
		return after, nil
	}
	return after, fmt.Errorf("watch at %s: %w", c.URL(), errors.Join(lines.Err(), io.ErrUnexpectedEOF))
}

// Authorize adds the client's credentials to a request.
func (c Client) Authorize(req *http.Request) error {
	if c.User != "" {
		req.SetBasicAuth(c.User, c.Password)
	}
	if c.Token != nil {
		token, err := c.Token(req.Context())
		if err != nil {
			return err
		}
		if token != "" {
			req.Header.Set("Authorization", "Bearer "+token)
		}
	}
	return nil
}

func (c Client) do(req *http.Request) (*http.Response, error) {
	if err := c.Authorize(req); err != nil {
		return nil, err
	}
	client := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true, ResponseHeaderTimeout: max(headerTimeout, c.Patience), TLSClientConfig: c.TLS,
		DialContext: c.Dial,
	}}
	resp, err := client.Do(req)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		failed.Err = login.WithAdvice(failed.Err)
	}
	return resp, err
}

func (c Client) refusal(resp *http.Response) error {
	var p Problem
	switch err := json.NewDecoder(io.LimitReader(resp.Body, maxProblemBytes)).Decode(&p); {
	case err != nil && resp.StatusCode == http.StatusBadRequest && !strings.HasPrefix(c.Addr, HTTPS):
		p.Error = fmt.Sprintf("%s responded with %s; if the port has TLS, use %s", c.URL(), resp.Status, HTTPS+c.Addr)
	case err != nil || p.Error == "":
		p.Error = fmt.Sprintf("%s responded with %s; is it a chronik node of this release?", c.URL(), resp.Status)
	case resp.StatusCode == http.StatusUnauthorized && c.Unauthorized != "":
		p.Error = c.Unauthorized
	}
	return &StatusError{resp.StatusCode, p.Error}
}

// unwrapURL removes the prefix "Get URL:" of net/http.
func unwrapURL(err error) error {
	if e, ok := err.(*url.Error); ok {
		return e.Err
	}
	return err
}

// Problem is the body of every response of /v1 that reports an error.
type Problem struct {
	Error string `json:"error"`
	// Code is the name of Kafka's error code; only in responses to changes.
	Code string `json:"code,omitempty"`
	// Field is the field of the request's body, or the parameter, that was refused; absent if the
	// error concerns no single field.
	Field string `json:"field,omitempty"`
}

// PageKey is the place of a row in a list of groups or transactions. A list is sorted by rank, the
// highest first, and then by name.
type PageKey struct {
	Rank int64
	Name string // any bytes
}

// Compare returns a negative number if k is before other in a list, and 0 if they are equal.
func (k PageKey) Compare(other PageKey) int {
	if k.Rank != other.Rank {
		return cmp.Compare(other.Rank, k.Rank)
	}
	return strings.Compare(k.Name, other.Name)
}

// String formats the key for the field "next" of a page.
func (k PageKey) String() string {
	return strconv.FormatInt(k.Rank, 10) + "." + base64.RawURLEncoding.EncodeToString([]byte(k.Name))
}

// ParsePageKey parses the result of [PageKey.String].
func ParsePageKey(text string) (PageKey, error) {
	digits, encoded, found := strings.Cut(text, ".")
	rank, rankErr := strconv.ParseInt(digits, 10, 64)
	name, nameErr := base64.RawURLEncoding.DecodeString(encoded)
	if !found || rankErr != nil || nameErr != nil {
		return PageKey{}, errors.New("want the value of the field next in the previous page's response")
	}
	return PageKey{rank, string(name)}, nil
}

// exactName returns the exact bytes of a name. A name that is not UTF-8 is sent twice, as text and
// in base64, and only the base64 form is exact.
func exactName(text, encoded string) string {
	if name, err := base64.StdEncoding.DecodeString(encoded); err == nil && encoded != "" {
		return string(name)
	}
	return text
}

// ExactName returns the group's ID, even if it is not UTF-8.
func (r GroupRow) ExactName() string { return exactName(r.Group, r.GroupBase64) }

// ExactName returns the transactional ID, even if it is not UTF-8.
func (r TransactionRow) ExactName() string { return exactName(r.ID, r.IDBase64) }
