package connect

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/kerberos"
	"chronik/internal/base/lists"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

// NodeTimeout is the time in which each node must respond. It is shorter than --timeout, so that
// the responses of other nodes are shown.
const NodeTimeout = 3 * time.Second

// ClusterFlags are the flags of commands that send HTTP requests to nodes.
type ClusterFlags struct {
	*Flags
	http    []string
	used    func()                  // notes that the flag was used; nil without the flag; see input.Watch
	Reached map[kafka.BrokerID]bool // brokers that responded to Find over Kafka
}

// AddClusterFlags adds the flags of [AddFlags], and --http.
func AddClusterFlags(cmd *cobra.Command) *ClusterFlags { return AddFlags(cmd).AddHTTP(cmd) }

// AddHTTP adds --http to a command that has the other flags already.
func (c *Flags) AddHTTP(cmd *cobra.Command) *ClusterFlags {
	cluster := &ClusterFlags{Flags: c}
	cmd.PersistentFlags().StringSliceVar(&cluster.http, "http", nil, "HTTP addresses of nodes, [https://]HOST:PORT (default: as configured on the brokers of --bootstrap)")
	cluster.used = input.Watch(cmd.PersistentFlags().Lookup("http"))
	others := c.givenNodes // subcommands that share c may each have the flag
	c.givenNodes = func() ([]Node, error) {
		if len(cluster.http) == 0 && others != nil {
			return others()
		}
		return cluster.given()
	}
	return cluster
}

// given returns the nodes of --http.
func (c *ClusterFlags) given() ([]Node, error) {
	if len(c.http) == 0 {
		return nil, nil
	}
	conf, err := c.tlsConfig()
	if err != nil {
		return nil, exit.Usage(err)
	}
	nodes := lists.Map(c.http, func(addr string) Node { return c.node(-1, endpoint{addr: addr, from: "from --http"}, conf) })
	return c.guardHTTP(c.loggedIn(nodes, nil)), nil
}

// Find returns the HTTP addresses given by --http, or those in the brokers' configuration. Nodes
// that are ready come first.
func (c *ClusterFlags) Find(ctx context.Context) ([]Node, error) {
	// HTTP requests also need the CA and the user from the file.
	if err := c.readCommandConfig(c.flags); err != nil {
		return nil, exit.Usage(err)
	}
	found, err := c.given()
	if err != nil {
		return nil, err
	}
	if len(found) > 0 {
		c.used()
		found = c.bestFirst(ctx, found)
		if err := cmp.Or(c.cluster.refusal(c.http), c.compareBootstrap(ctx)); err != nil {
			return nil, err
		}
		return found, nil
	}
	conf, err := c.tlsConfig()
	if err != nil {
		return nil, exit.Usage(err)
	}
	client, err := c.open(ctx)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	meta, err := c.brokersOf(ctx, client)
	if err != nil {
		return nil, err
	}
	addrs := c.addressesOf(ctx, client, meta.Brokers, "http")
	c.Reached = map[kafka.BrokerID]bool{}
	for i, b := range meta.Brokers {
		c.Reached[kafka.BrokerID(b.NodeID)] = addrs[i] != ""
		if addrs[i] != "" && addrs[i] != httpOff {
			found = append(found, c.nodeOf(b, "http", "--http", addrs[i], conf))
		}
	}
	if len(found) == 0 {
		if line := c.FailingConnection(); line != "" && slices.Contains(addrs, "") {
			return nil, errors.New("cannot ask the brokers for their HTTP addresses; give one with --http HOST:PORT" + line)
		}
		return nil, fmt.Errorf("none of the %d brokers has an HTTP address (http=none, or another Kafka broker); "+
			"give one with --http HOST:PORT", len(meta.Brokers))
	}
	return c.bestFirst(ctx, c.guardHTTP(c.loggedIn(found, meta.Brokers))), nil
}

// brokersOf returns the brokers, and makes their cluster that of the command.
func (c *Flags) brokersOf(ctx context.Context, client *kgo.Client) (meta kadm.Metadata, err error) {
	if err := c.ping(ctx, client); err != nil {
		return meta, err
	}
	if meta, err = kadm.NewClient(client).BrokerMetadata(ctx); err != nil || c.cluster.known() {
		return meta, c.Explain(err)
	}
	return meta, c.cluster.admit(c.brokerAt(withPort(c.seeds()[0])), meta.Cluster) // the only address so far
}

// addressesOf reads an address, such as the key http, from each broker's configuration. It returns
// "" for brokers that do not respond within NodeTimeout. Pending requests then end when the client
// is closed, because the client does not cancel a connection that is being opened.
func (c *Flags) addressesOf(ctx context.Context, client *kgo.Client, brokers []kadm.BrokerDetail, key string) []string {
	advertised := lists.Map(brokers, func(b kadm.BrokerDetail) string { return hostPort(b.Host, b.Port) })
	c.lookUp(ctx, advertised...)
	ctx, cancel := context.WithTimeout(ctx, NodeTimeout)
	defer cancel()
	type answer struct {
		at   int
		addr string
	}
	answers, addrs := make(chan answer, len(brokers)), make([]string, len(brokers))
	for i, b := range brokers {
		go func() { answers <- answer{i, addressOf(ctx, client, b, key, c.own.is(advertised[i]))} }()
	}
	for range brokers {
		select {
		case a := <-answers:
			addrs[a.at] = a.addr
		case <-ctx.Done():
			return addrs
		}
	}
	return addrs
}

// httpOff stands for the address of a broker without HTTP.
const httpOff = "none"

// addressOf reads an address from one broker's configuration. It returns "" if the broker does not
// respond. local means that the broker runs on this machine.
func addressOf(ctx context.Context, client *kgo.Client, b kadm.BrokerDetail, key string, local bool) string {
	// This key needs no permission if it is the only one requested.
	req := admin.ConfigsRequest(kmsg.ConfigResourceTypeBroker, []string{strconv.Itoa(int(b.NodeID))}, key)
	resp, err := req.RequestWith(ctx, client)
	if err == nil && len(resp.Resources) == 1 && resp.Resources[0].ErrorCode != 0 && key == schemasKey {
		return httpOff // the broker does not know this key, so it has no built-in registry
	}
	if err != nil || len(resp.Resources) != 1 || resp.Resources[0].ErrorCode != 0 {
		return ""
	}
	for _, c := range resp.Resources[0].Configs {
		if c.Name != key || c.Value == nil {
			continue
		}
		addr, secure := strings.CutPrefix(*c.Value, api.HTTPS)
		host, port, err := config.SplitHostPort(addr)
		switch {
		case err != nil || port == 0:
			return httpOff
		case host == "" || host == "0.0.0.0" || host == "::":
			if host = b.Host; local && !secure { // keep the advertised name with TLS, since the certificate has it
				host = "127.0.0.1"
			}
		}
		if secure {
			return api.HTTPS + hostPort(host, port)
		}
		return hostPort(host, port)
	}
	return httpOff
}

// WithNodes calls f with a context that ends after --timeout.
func (c *ClusterFlags) WithNodes(cmd *cobra.Command, f func(context.Context, []Node) error) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
	defer cancel()
	found, err := c.Find(ctx)
	if err != nil {
		return err
	}
	return f(ctx, found)
}

// Get requests path from the nodes until one returns it. Nodes of an older release refuse paths
// that they do not know.
func (c *ClusterFlags) Get(ctx context.Context, path string, response any) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	nodes, err := c.Find(ctx)
	if err != nil {
		return err
	}
	return AskAny(nodes, func(n Node) error { return n.Get(ctx, path, response) })
}

// AskAny calls ask for one node after the other, until one answers or refuses the request.
func AskAny(nodes []Node, ask func(Node) error) error {
	var errs []error
	var refused *api.StatusError
	for _, n := range nodes {
		err := ask(n)
		if err == nil {
			return nil
		}
		errs = append(errs, n.failed(err))
		if r := (*api.StatusError)(nil); errors.As(err, &r) && r.Status < 500 {
			refused = r
			if r.Status != http.StatusNotFound {
				break
			}
		}
	}
	if refused != nil {
		return refused
	}
	return errors.Join(errs...)
}

// GetEach sends a request to all nodes at once. A response from another node than expected is an
// error.
func GetEach[T any](ctx context.Context, found []Node, path string, node func(*T) kafka.BrokerID) ([]*T, []error) {
	ctx, cancel := context.WithTimeout(ctx, NodeTimeout)
	defer cancel()
	answers, errs := make([]*T, len(found)), make([]error, len(found))
	var group sync.WaitGroup
	for i, n := range found {
		group.Go(func() {
			var v T
			if err := n.Get(ctx, path, &v); err != nil {
				errs[i] = n.failed(err)
				return
			}
			if id := node(&v); n.ID >= 0 && int32(id) != n.ID {
				errs[i] = &WrongNodeError{n, id}
				return
			}
			answers[i] = &v
		})
	}
	group.Wait()
	return answers, errs
}

// WrongNodeError means that the HTTP address in a node's configuration, such as 127.0.0.1:6092,
// reaches another node from this machine.
type WrongNodeError struct {
	Asked    Node
	answered kafka.BrokerID
}

func (e *WrongNodeError) Error() string {
	return fmt.Sprintf("%s is node %d, not node %d: the address in its configuration is not valid on this machine; give the correct addresses with --http",
		e.Asked.URL(), e.answered, e.Asked.ID)
}

// envHTTPToken has the token for nodes that require one (http.reads.authorize). It takes precedence
// over the client's other credentials.
const envHTTPToken = "CHRONIK_HTTP_TOKEN"

// Node is a client of a node's HTTP API. ID is -1 if the address was given by --http.
type Node struct {
	api.Client
	ID int32
	at endpoint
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
func (n Node) Private() bool { return strings.HasPrefix(n.Addr, api.HTTPS) || isLoopback(n.Addr) }

// failed records the node's address in an error; see [At].
func (n Node) failed(err error) error { return At(strings.TrimPrefix(n.Addr, api.HTTPS), err) }

// isLoopback reports whether only programs on the same machine can reach an address.
func isLoopback(addr string) bool {
	host, _, _ := config.SplitHostPort(withPort(strings.TrimPrefix(addr, api.HTTPS)))
	ip, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return host == "localhost" || err == nil && ip.IsLoopback()
}

// kafkaHost returns the host in the node's Kerberos principal: the one that it advertises to Kafka
// clients, or else that of its HTTP address.
func (n Node) kafkaHost(brokers []kadm.BrokerDetail) string {
	if i := slices.IndexFunc(brokers, func(b kadm.BrokerDetail) bool { return b.NodeID == n.ID }); i >= 0 {
		return brokers[i].Host
	}
	host, _, _ := config.SplitHostPort(strings.TrimPrefix(n.Addr, api.HTTPS))
	return strings.Trim(host, "[]")
}

// loggedIn sets the client's password or token for each node whose connection is encrypted or
// local. Nodes with access control require credentials from other hosts, and for records.
func (s *security) loggedIn(nodes []Node, brokers []kadm.BrokerDetail) []Node {
	mechanism, err := s.Login()
	// Go on without credentials. If the node needs any, its error says which.
	if err != nil || mechanism == nil {
		return nodes
	}
	tickets, _ := mechanism.(*kerberos.Mechanism)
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
		case tickets != nil:
			host := n.kafkaHost(brokers)
			n.Token = func(ctx context.Context) (string, error) { return tickets.Bearer(ctx, host) }
		case s.delegated: // a delegation token is not valid over HTTP
		default:
			n.User, n.Password = s.User, s.Password
		}
	}
	return nodes
}
