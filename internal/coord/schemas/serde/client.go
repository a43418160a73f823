package serde

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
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

	"chronik/internal/base/certs"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/lists"
	"chronik/internal/base/pace"
	"chronik/internal/coord/schemas/schema"
)

const (
	requestMax  = 10 * time.Second
	responseMax = 16 << 20
	idleMax     = 8 // the limit on idle connections
	contentType = "application/vnd.schemaregistry.v1+json"
)

// ErrTooLarge is wrapped by the error for a response that the client does not read.
var ErrTooLarge = fmt.Errorf("the response has more than %d bytes", responseMax)

// Client is a client of a schema registry with Confluent's HTTP API.
type Client struct {
	o       ClientOptions
	http    *http.Client
	subject string // the subject whose context numeric IDs are looked up in; see For
}

// ClientOptions say how a client reaches a registry.
type ClientOptions struct {
	URLs    []string // without credentials and a trailing slash
	TLS     *tls.Config
	Timeout time.Duration // the time limit of one request
	// Patience is how long a request is repeated while the registry responds with the status 429.
	Patience time.Duration
	// Authorize adds credentials to a request; nil for none.
	Authorize func(*http.Request) error
	// Unauthorized is the advice that is added to the error for the status 401 or 403.
	Unauthorized string
	// Dial opens connections; nil for the default.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Transport sends the requests instead of the client's own HTTP transport; nil for the default.
	Transport http.RoundTripper
}

// Client returns a client. It sends no request.
func (o ClientOptions) Client() *Client {
	if o.Transport != nil {
		return &Client{o: o, http: &http.Client{Transport: o.Transport, Timeout: o.Timeout}}
	}
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.TLSClientConfig, t.MaxIdleConnsPerHost = o.TLS.Clone(), idleMax
	if o.Dial != nil {
		t.DialContext, t.Proxy = o.Dial, nil
	}
	return &Client{o: o, http: &http.Client{Transport: t, Timeout: o.Timeout}}
}

// NewClient returns a client of the registry in a node's configuration. It sends no request.
func NewClient(c config.Registry) (*Client, error) {
	o := ClientOptions{
		URLs: c.URLs, TLS: &tls.Config{MinVersion: tls.VersionTLS12}, Timeout: requestMax,
		Unauthorized: "check schema.registry.basic.auth.user.info",
	}
	if c.CA != "" {
		text, err := certs.ReadPEM(c.CA)
		if err != nil {
			return nil, fmt.Errorf("schema.registry.ca: %w", err)
		}
		o.TLS.RootCAs = x509.NewCertPool()
		if !o.TLS.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("schema.registry.ca: %s has no certificate", c.CA)
		}
	}
	if user, password, ok := strings.Cut(c.User, ":"); ok {
		o.Authorize = func(r *http.Request) error {
			r.SetBasicAuth(user, password)
			return nil
		}
	}
	return o.Client(), nil
}

// Close closes the idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// For returns a client that looks up numeric IDs in the context of a subject.
func (c *Client) For(subject string) *Client { return &Client{c.o, c.http, subject} }

// Below returns a client that adds a prefix to the paths of all requests.
func (c *Client) Below(prefix string) *Client {
	below := *c
	below.o.URLs = lists.Map(c.o.URLs, func(address string) string { return address + prefix })
	return &below
}

// answer is the response about a schema.
type answer struct {
	Type       schema.Type `json:"schemaType"` // absent for Avro
	Text       string      `json:"schema"`
	References []struct {
		Name    string `json:"name"`
		Subject string `json:"subject"`
		Version int    `json:"version"`
	} `json:"references"`
}

// Schema implements Registry.
func (c *Client) Schema(ctx context.Context, id ID) (*schema.Source, error) {
	path := "/schemas/ids/"
	if id.IsGUID() {
		path = "/schemas/guids/"
	}
	s := new(schema.Source)
	path += id.String()
	if c.subject != "" && !id.IsGUID() {
		// Some registries refuse an ID that the subject does not have.
		query := "?referenceFormat=qualified&subject=" + url.QueryEscape(c.subject)
		if err := c.fill(ctx, s, path+query, map[string]*schema.Source{}); !errors.Is(err, ErrNotFound) {
			return s, err
		}
	}
	if err := c.fill(ctx, s, path, map[string]*schema.Source{}); err != nil {
		return nil, err
	}
	return s, nil
}

// fill reads a schema with its references. seen has the references by their paths.
func (c *Client) fill(ctx context.Context, s *schema.Source, path string, seen map[string]*schema.Source) error {
	a, err := c.get(ctx, path)
	if err != nil {
		return err
	}
	*s = schema.Source{Type: cmp.Or(a.Type, schema.Avro), Text: a.Text, Stored: true}
	for _, r := range a.References {
		path := "/subjects/" + url.PathEscape(r.Subject) + "/versions/" + strconv.Itoa(r.Version) + "?deleted=true"
		if strings.HasPrefix(r.Subject, ":.") { // ask for that schema's references to be qualified with their context, too
			path += "&referenceFormat=qualified"
		}
		if seen[path] == nil {
			if seen[path] = new(schema.Source); len(seen) > schema.ReferencesMax {
				return schema.Limit("the schema has more than %d references", schema.ReferencesMax)
			}
			if err := c.fill(ctx, seen[path], path, seen); err != nil {
				return fmt.Errorf("reference %s: %w", r.Name, err)
			}
		}
		s.References = append(s.References, schema.Reference{Name: r.Name, Source: seen[path]})
	}
	return nil
}

// get returns a schema. It reports a schema as missing only on the registry's own error codes,
// because a wrong address also gets the status 404.
func (c *Client) get(ctx context.Context, path string) (*answer, error) {
	a := new(answer)
	err := c.Do(ctx, http.MethodGet, path, nil, a)
	if r, ok := errors.AsType[*Refusal](err); ok && r.Code >= 40401 && r.Code <= 40403 {
		return nil, fmt.Errorf("%w: GET %s: %s", ErrNotFound, r.URL, r.Message)
	}
	if err == nil && a.Text == "" {
		err = fmt.Errorf("schema registry: GET %s: the response is not a schema", path)
	}
	return a, err
}

// Do sends a request to the addresses in turn until one responds, and decodes the response. The
// bodies are JSON; either may be nil. The error for a status other than 200 is a *Refusal.
func (c *Client) Do(ctx context.Context, method, path string, request, response any) (err error) {
	var body bytes.Buffer
	if request != nil {
		encoder := json.NewEncoder(&body)
		encoder.SetEscapeHTML(false) // six bytes for each < could push a schema over a registry's limit
		if err = encoder.Encode(request); err != nil {
			return err
		}
	}
	err = errors.New("schema.registry.url is not set on this node")
	for _, address := range c.o.URLs {
		var text []byte
		if text, err = c.sendPatiently(ctx, method, address+path, body.Bytes()); err == nil {
			if response != nil && json.Unmarshal(text, response) != nil {
				return fmt.Errorf("schema registry: %s %s: unexpected response %.100q", method, address+path, text)
			}
			return nil
		}
		if r, ok := errors.AsType[*Refusal](err); ok && r.Status < 500 {
			break
		}
	}
	return err
}

// sendPatiently sends a request, and repeats it after the status 429. Hosted registries allow fewer
// requests in a second than an import needs.
func (c *Client) sendPatiently(ctx context.Context, method, address string, body []byte) ([]byte, error) {
	var waited time.Duration
	for refusals := 0; ; refusals++ {
		text, err := c.send(ctx, method, address, body)
		r, refused := errors.AsType[*Refusal](err)
		if !refused || r.Status != http.StatusTooManyRequests || waited >= c.o.Patience {
			return text, err
		}
		pause := pace.Backoff(50*time.Millisecond, time.Second, refusals)
		if waited += pause; !clock.Sleep(ctx, clock.System{}, pause) {
			return nil, err
		}
	}
}

func (c *Client) send(ctx context.Context, method, address string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", contentType+", application/json")
	if len(body) > 0 {
		request.Header.Set("Content-Type", contentType)
	}
	if c.o.Authorize != nil {
		if err := c.o.Authorize(request); err != nil {
			return nil, err
		}
	}
	response, err := c.http.Do(request)
	if err != nil {
		return nil, fmt.Errorf("schema registry: %w", err)
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(io.LimitReader(response.Body, responseMax+1))
	if err == nil && len(text) > responseMax {
		err = ErrTooLarge
	}
	if err != nil {
		return nil, fmt.Errorf("schema registry: %s %s: %w", method, address, err)
	}
	if response.StatusCode == http.StatusOK {
		return text, nil
	}
	r := &Refusal{Method: method, URL: address, Status: response.StatusCode}
	_ = json.Unmarshal(text, r) // ignore errors: the body need not be JSON
	if r.Status == http.StatusUnauthorized || r.Status == http.StatusForbidden {
		r.hint = c.o.Unauthorized
	}
	return nil, r
}

// Refusal is a response with a status other than 200.
type Refusal struct {
	Method, URL string `json:"-"`
	Status      int    `json:"-"`
	Code        int    `json:"error_code"` // 0 if the response does not come from a registry
	Message     string `json:"message"`

	hint string
}

func (r *Refusal) Error() string {
	text := fmt.Sprintf("schema registry: %s %s: %d %s", r.Method, r.URL, r.Status, http.StatusText(r.Status))
	if r.Message != "" {
		text += fmt.Sprintf(": %.2000s", strings.TrimSuffix(r.Message, "."))
	}
	if r.hint != "" {
		text += "; " + r.hint
	}
	return text
}
