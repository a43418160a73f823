package connect

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/netip"
	"os"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/node/http/api"
)

// envHTTPToken has the token for nodes that require one (http.reads.authorize). It takes precedence
// over the client's other credentials.
const envHTTPToken = "CHRONIK_HTTP_TOKEN"

// Node is a client of a node's HTTP API. ID is -1 if the address was given by --http.
type Node struct {
	api.Client
	ID int32
}

// HTTPClient returns a client of an address, with the token of the environment.
func HTTPClient(addr string, conf *tls.Config) api.Client {
	client := api.Client{Addr: addr, TLS: conf}
	if token := os.Getenv(envHTTPToken); token != "" {
		client.Token = func(context.Context) (string, error) { return token, nil }
	}
	return client
}

// Private reports whether nobody else can read the requests to the node.
func (n Node) Private() bool { return strings.HasPrefix(n.Addr, api.HTTPS) || n.local() }

// local reports whether only programs on the node's machine can reach the address.
func (n Node) local() bool {
	host, _, _ := config.SplitHostPort(strings.TrimPrefix(n.Addr, api.HTTPS))
	ip, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return host == "localhost" || err == nil && ip.IsLoopback()
}

// loggedIn adds the client's password or token to the nodes to which they can be sent without
// others reading them. Nodes with access control require credentials from other hosts, and for
// records.
func (s *security) loggedIn(nodes []Node) []Node {
	mechanism, err := s.Login()
	// the node says which credentials are missing, if it needs any
	if err != nil || mechanism == nil {
		return nodes
	}
	for i := range nodes {
		switch n := &nodes[i]; {
		case n.Token != nil:
		case !n.Private():
			n.Unauthorized = fmt.Sprintf("%s needs a login, but the password or token would be sent unencrypted; "+
				"configure the node with http=https://HOST:PORT, run the command on its host with "+
				"--http 127.0.0.1:PORT, or set %s (docs/reference/http.md)", n.URL(), envHTTPToken)
		case mechanism.Name() == config.OAuthBearer:
			n.Token = func(ctx context.Context) (string, error) {
				auth, err := s.readToken(ctx)
				return auth.Token, err
			}
		case s.delegated: // not valid over HTTP
		default:
			n.User, n.Password = s.User, s.Password
		}
	}
	return nodes
}
