package registry

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/certs"
	"chronik/internal/base/config"
)

const (
	requestMax    = 10 * time.Second
	responseMax   = 16 << 20
	referencesMax = 1000 // of one schema
)

// Schemas is where schemas come from.
type Schemas interface {
	// Schema returns the schema with that ID. The error is ErrNotFound if there is none.
	Schema(ctx context.Context, id ID) (*Schema, error)
}

// ErrNotFound is returned for an ID that no schema has.
var ErrNotFound = errors.New("the schema registry has no such schema")

// Schema is the content of a schema.
type Schema struct {
	Type       string // AVRO, PROTOBUF or JSON
	Text       string
	References []Reference // including indirect references, which come first
}

// Reference is a schema that another schema uses by name.
type Reference struct{ Name, Text string }

// Client is a client of a schema registry with Confluent's HTTP API.
type Client struct {
	urls []string
	user string
	http *http.Client
}

// NewClient returns a client. It sends no request.
func NewClient(c config.Registry) (*Client, error) {
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CA != "" {
		text, err := certs.ReadPEM(c.CA)
		if err != nil {
			return nil, fmt.Errorf("schema.registry.ca: %w", err)
		}
		t.TLSClientConfig.RootCAs = x509.NewCertPool()
		if !t.TLSClientConfig.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("schema.registry.ca: %s has no certificate", c.CA)
		}
	}
	return &Client{urls: c.URLs, user: c.User, http: &http.Client{Transport: t, Timeout: requestMax}}, nil
}

// answer is the response about a schema.
type answer struct {
	Type       string `json:"schemaType"` // absent for Avro
	Text       string `json:"schema"`
	References []struct {
		Name    string `json:"name"`
		Subject string `json:"subject"`
		Version int    `json:"version"`
	} `json:"references"`
}

// Schema implements Schemas.
func (c *Client) Schema(ctx context.Context, id ID) (*Schema, error) {
	path := "/schemas/ids/" + strconv.FormatUint(uint64(id.Number), 10)
	if id.GUID != "" {
		path = fmt.Sprintf("/schemas/guids/%x-%x-%x-%x-%x", id.GUID[:4], id.GUID[4:6], id.GUID[6:8], id.GUID[8:10], id.GUID[10:])
	}
	a, err := c.get(ctx, path)
	if err != nil {
		return nil, err
	}
	s := &Schema{Type: a.Type, Text: a.Text}
	if s.Type == "" {
		s.Type = "AVRO"
	}
	return s, c.references(ctx, a, s, map[string]bool{})
}

// references adds the references of a schema, each after the references that it needs itself.
func (c *Client) references(ctx context.Context, a *answer, s *Schema, seen map[string]bool) error {
	for _, r := range a.References {
		path := "/subjects/" + url.PathEscape(r.Subject) + "/versions/" + strconv.Itoa(r.Version)
		if seen[path+" "+r.Name] {
			continue
		}
		if seen[path+" "+r.Name] = true; len(seen) > referencesMax {
			return fmt.Errorf("the schema has more than %d references", referencesMax)
		}
		to, err := c.get(ctx, path+"?deleted=true")
		if err != nil {
			return fmt.Errorf("reference %s: %w", r.Name, err)
		}
		if err := c.references(ctx, to, s, seen); err != nil {
			return err
		}
		s.References = append(s.References, Reference{r.Name, to.Text})
	}
	return nil
}

// get asks the addresses in turn until one responds.
func (c *Client) get(ctx context.Context, path string) (*answer, error) {
	err := errors.New("schema.registry.url is not set on this node")
	for _, address := range c.urls {
		var a *answer
		var next bool
		if a, next, err = c.ask(ctx, address+path); !next {
			return a, err
		}
	}
	return nil, err
}

// ask sends one request. It reports whether another address may respond better.
func (c *Client) ask(ctx context.Context, address string) (a *answer, next bool, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, false, err
	}
	request.Header.Set("Accept", "application/vnd.schemaregistry.v1+json, application/json")
	if user, password, ok := strings.Cut(c.user, ":"); ok {
		request.SetBasicAuth(user, password)
	}
	response, err := c.http.Do(request)
	if err != nil {
		return nil, true, fmt.Errorf("schema registry: %w", err)
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(response.Body, responseMax+1))
	if err == nil && len(body) > responseMax {
		err = fmt.Errorf("the response has more than %d bytes", responseMax)
	}
	if err != nil {
		return nil, true, fmt.Errorf("schema registry: GET %s: %w", address, err)
	}
	if response.StatusCode != http.StatusOK {
		return nil, response.StatusCode >= 500, refusal(address, response, body)
	}
	a = new(answer)
	if err := json.Unmarshal(body, a); err != nil || a.Text == "" {
		return nil, false, fmt.Errorf("schema registry: GET %s: the response is no schema: %.100q", address, body)
	}
	return a, false, nil
}

// refusal returns the error of a response. Only a registry's own error codes say that a schema does
// not exist: a wrong address also gets the status 404.
func refusal(address string, response *http.Response, body []byte) error {
	var e struct {
		Code    int    `json:"error_code"`
		Message string `json:"message"`
	}
	_ = json.Unmarshal(body, &e) // any text can be in the body
	switch {
	case e.Code >= 40401 && e.Code <= 40403:
		return fmt.Errorf("%w: GET %s: %s", ErrNotFound, address, e.Message)
	case response.StatusCode == http.StatusUnauthorized, response.StatusCode == http.StatusForbidden:
		return fmt.Errorf("schema registry: GET %s: %s; check schema.registry.basic.auth.user.info", address, response.Status)
	}
	return fmt.Errorf("schema registry: GET %s: %s %.200s", address, response.Status, e.Message)
}
