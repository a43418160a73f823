package cli

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"chronik/internal/base/config"
	"chronik/internal/node/httpapi"
)

// httpAnswerMax is the largest response of /v1 that is read, in bytes.
const httpAnswerMax = 256 << 20

// refusedError is a node's response with another status than 200.
type refusedError struct {
	status int
	text   string
}

func (e *refusedError) Error() string { return e.text }

// httpNode is the HTTP address of a node. ID is -1 if the address was given by --http.
type httpNode struct {
	ID   int32
	Addr string      // host:port, with the prefix https:// for TLS
	tls  *tls.Config // of HTTPS; nil for the default
	// patience is how long to wait for a response, if that is longer than nodePatience.
	patience time.Duration
	// user and password authenticate reads; they are empty for none.
	user, password string
	// token returns the client's OAuth token, which authenticates reads, too; nil for none.
	token func(context.Context) (oauth.Auth, error)
	// withheld is set if the client has credentials that others could read on the way to the node.
	withheld bool
}

// nodePatience is the time within which a node responds to most requests.
const nodePatience = 10 * time.Second

// envHTTPToken has the token for nodes that require one (http.reads.authorize).
const envHTTPToken = "CHRONIK_HTTP_TOKEN"

// loggedIn adds the client's password or token to the nodes to which they can be sent without
// others reading them. Nodes with access control require credentials from other hosts, and for
// records.
func (s *clientSecurity) loggedIn(nodes []httpNode) []httpNode {
	mechanism, err := s.login()
	// the node says which credentials are missing, if it needs any
	if err != nil || mechanism == nil {
		return nodes
	}
	for i := range nodes {
		switch {
		case !nodes[i].private():
			nodes[i].withheld = true
		case mechanism.Name() == config.OAuthBearer:
			nodes[i].token = s.readToken
		default:
			nodes[i].user, nodes[i].password = s.user, s.password
		}
	}
	return nodes
}

const httpsPrefix = "https://"

func (n httpNode) url(path string) string {
	if strings.HasPrefix(n.Addr, httpsPrefix) {
		return n.Addr + path
	}
	return "http://" + n.Addr + path
}

// do sends a request to the node. It keeps no connection, because most commands send one request to
// each node.
func (n httpNode) do(req *http.Request) (*http.Response, error) {
	if n.user != "" {
		req.SetBasicAuth(n.user, n.password)
	}
	token := os.Getenv(envHTTPToken)
	if token == "" && n.token != nil {
		own, err := n.token(req.Context())
		if err != nil {
			return nil, err
		}
		token = own.Token
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, ResponseHeaderTimeout: max(nodePatience, n.patience), TLSClientConfig: n.tls}}
	return client.Do(req)
}

// getNode requests a path of the node and decodes the JSON response.
func getNode(ctx context.Context, n httpNode, path string, answer any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.url(path), nil)
	if err != nil {
		return err
	}
	resp, err := n.do(req)
	if err != nil {
		return fmt.Errorf("get %s: %w", n.url(path), unwrapURL(err))
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return refusal(resp, n)
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, httpAnswerMax)).Decode(answer); err != nil {
		return fmt.Errorf("decode the response of %s: %w", n.url(path), err)
	}
	return nil
}

func refusal(resp *http.Response, n httpNode) error {
	var p httpapi.Problem
	if err := json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&p); err != nil || p.Error == "" {
		return &refusedError{resp.StatusCode, fmt.Sprintf("%s responded with %s; is it a chronik node of this release?", n.url(""), resp.Status)}
	}
	if resp.StatusCode == http.StatusUnauthorized && n.withheld && os.Getenv(envHTTPToken) == "" {
		p.Error = fmt.Sprintf("%s needs a login, but the password or token would be sent unencrypted; configure the node with "+
			"http=https://HOST:PORT, run the command on its host with --http 127.0.0.1:PORT, or set %s (docs/reference/http.md)", n.url(""), envHTTPToken)
	}
	return &refusedError{resp.StatusCode, p.Error}
}

// unwrapURL removes the prefix "Get URL:" of net/http.
func unwrapURL(err error) error {
	if inner := errors.Unwrap(err); inner != nil {
		return inner
	}
	return err
}
