package connect

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/lists"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// oneCluster keeps a command from mixing clusters.
//
// An address from a node's metadata or configuration may mean something else on this machine.
// Suppose that the command runs with -b server:9092, and that the server has http=127.0.0.1:6092.
// If this machine runs a node too, the HTTP requests would reach that node. So before the first
// connection to an address, the command's dialers ask it for its cluster ID. The first ID decides,
// and addresses with another one are refused.
type oneCluster struct {
	mu       sync.Mutex
	id       string // "" until an address has reported one
	first    endpoint
	verdicts map[string]error // by address; nil for those of the cluster
}

// OtherClusterError means that an address does not belong to the command's cluster.
type OtherClusterError struct {
	at, first   endpoint
	id, firstID string
}

func (e *OtherClusterError) Error() string {
	advice := "use the addresses of one cluster"
	if e.at.remedy != "" {
		advice = e.at.remedy
	}
	return fmt.Sprintf("%v belongs to another cluster than %v: its ID is %q, not %q; %s", e.at, e.first, e.id, e.firstID, advice)
}

// admit records the cluster ID of an address, and returns an error if it is not the command's.
func (o *oneCluster) admit(at endpoint, id string) (err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.id == "" {
		o.id, o.first = id, at
	}
	if id != o.id {
		err = &OtherClusterError{at, o.first, id, o.id}
	}
	if o.verdicts == nil {
		o.verdicts = map[string]error{}
	}
	o.verdicts[at.addr] = err
	return err
}

// verify is like admit, but calls identify for the ID, unless the address has a verdict already.
// identify returns "" for a server that has no ID.
func (o *oneCluster) verify(at endpoint, identify func() (string, error)) error {
	o.mu.Lock()
	verdict, judged := o.verdicts[at.addr]
	o.mu.Unlock()
	if judged {
		return verdict
	}
	id, err := identify()
	if err != nil || id == "" {
		return err
	}
	return o.admit(at, id)
}

func (o *oneCluster) known() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.id != ""
}

// refusal returns the error of the first of the addresses that was refused.
func (o *oneCluster) refusal(addresses []string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, addr := range addresses {
		if err := o.verdicts[addr]; err != nil {
			return err
		}
	}
	return nil
}

// guardKafka returns the dialer of a Kafka client. opts are those of a client without this guard.
// A command that uses a single address has nothing to compare, and opens no further connection.
func (c *Flags) guardKafka(dial dialFunc, seeds []string, opts []kgo.Opt) dialFunc {
	verify := func(ctx context.Context, addr string) error {
		return c.cluster.verify(c.brokerAt(addr), func() (string, error) { return brokerCluster(ctx, addr, opts) })
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if len(seeds) == 1 && !c.cluster.known() {
			if addr == seeds[0] {
				return dial(ctx, network, addr)
			}
			brief, cancel := context.WithTimeout(ctx, NodeTimeout)
			_ = verify(brief, seeds[0]) // if the seed has failed since its response, its brokers remain
			cancel()
		}
		if err := verify(ctx, addr); err != nil {
			return nil, err
		}
		return dial(ctx, network, addr)
	}
}

// brokerCluster asks the broker at an address for its cluster ID.
func brokerCluster(ctx context.Context, addr string, opts []kgo.Opt) (string, error) {
	client, err := kgo.NewClient(append(slices.Clip(opts), kgo.SeedBrokers(addr), kgo.WithContext(ctx))...)
	if err != nil {
		return "", err
	}
	defer client.Close()
	resp, err := withoutTopics().RequestWith(ctx, client.SeedBrokers()[0])
	if err != nil || resp.ClusterID == nil {
		return "", err
	}
	return *resp.ClusterID, nil
}

func withoutTopics() *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{} // nil would request all
	return req
}

// guardHTTP returns the nodes with dialers that check the cluster, and explain their failures.
func (c *Flags) guardHTTP(nodes []Node) (guarded []Node) {
	for _, plain := range nodes {
		n := plain
		n.Dial = func(ctx context.Context, network, addr string) (conn net.Conn, err error) {
			if err = c.verifyNode(ctx, plain); err == nil {
				conn, err = plain.Dial(ctx, network, addr)
			}
			if isDialError(err) || isClosed(err) {
				err = n.at.explain(err)
			}
			return conn, err
		}
		guarded = append(guarded, n)
	}
	return guarded
}

// verifyNode checks the cluster of an HTTP address. A node does not tell its ID while it starts.
// Such an address is accepted unless it is doubtful.
func (c *Flags) verifyNode(ctx context.Context, n Node) error {
	return c.cluster.verify(n.at, func() (string, error) {
		ctx, cancel := context.WithTimeout(ctx, handshakeTimeout) // net/http gives a dial no deadline
		defer cancel()
		id, err := n.ClusterID(ctx)
		switch {
		case api.Status(err) == 0:
			return id, err
		case n.at.doubtful:
			return "", fmt.Errorf("cannot tell whether %v is that node, or one on this machine: %w; %s", n.at, err, n.at.remedy)
		}
		return "", nil
	})
}

// identifyGiven learns the cluster of --http. A command that makes its change over Kafka, and only
// then asks over HTTP, must refuse another cluster before the change.
func (c *Flags) identifyGiven(ctx context.Context) {
	if c.givenNodes == nil || c.cluster.known() {
		return
	}
	nodes, _ := c.givenNodes() // Find reports the error
	probeAll(ctx, nodes, probeNode)
}

// compareBootstrap refuses a bootstrap address that the user has named beside --http, and that
// belongs to another cluster. One that fails is no error: --http is the way to a node that serves
// no Kafka clients.
func (c *Flags) compareBootstrap(ctx context.Context) error {
	if !c.named() || c.answered || c.compared.Swap(true) {
		return c.cluster.refusal(lists.Map(c.Bootstrap, withPort))
	}
	ctx, cancel := context.WithTimeout(ctx, min(NodeTimeout, c.Timeout/4))
	defer cancel()
	client, err := c.open(ctx)
	if err == nil {
		defer client.Close()
		err = client.Ping(ctx)
	}
	other := c.cluster.refusal(lists.Map(c.Bootstrap, withPort))
	if other == nil && err != nil && c.flags.Changed("bootstrap") {
		output.Note(c.cmd, "using only --http, because --bootstrap cannot confirm that it is the same cluster: %v", err)
	}
	return other
}

// CheckAddresses returns an error if the brokers' addresses lead to several clusters. It is for
// commands that do not use [Flags.Open]; their own clients report other failures.
func (c *Flags) CheckAddresses(cmd *cobra.Command) error {
	err := c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) (failed error) {
		ctx, cancel := context.WithTimeout(ctx, NodeTimeout)
		defer cancel()
		for _, b := range client.DiscoveredBrokers() {
			_, err := withoutTopics().RequestWith(ctx, b)
			failed = errors.Join(failed, err)
		}
		return failed
	})
	if other, ok := errors.AsType[*OtherClusterError](err); ok {
		return other
	}
	return nil
}

// endpoint is an address that a command uses.
type endpoint struct {
	addr   string
	from   string // completes "the address is"
	remedy string // what to do if the address is wrong; "" if the user has chosen it
	// doubtful marks a loopback address in the settings of a node that may run on another machine.
	doubtful bool
}

func (e endpoint) String() string { return e.addr + " (" + e.from + ")" }

// brokerAt returns the endpoint of a Kafka address.
func (c *Flags) brokerAt(addr string) endpoint {
	at := endpoint{addr: addr}
	switch {
	case !c.isSeed(addr):
		at.from = "advertised by a broker"
		at.remedy = "set that broker's advertise (advertised.listeners) to an address that leads to it from this machine"
		at.doubtful = isLoopback(addr) && !slices.ContainsFunc(c.Bootstrap, isLoopback)
	case c.own != nil:
		at.from = "from the node settings in the environment"
	case c.fileNamesBrokers:
		at.from = "from bootstrap.servers in " + c.commandConfig()
	case c.flags.Changed("bootstrap"):
		at.from = "from --bootstrap"
	case c.named():
		at.from = "from " + EnvBootstrap
	default:
		at.from = "the default of --bootstrap"
	}
	return at
}

// isSeed reports whether an address is one of the bootstrap addresses.
func (c *Flags) isSeed(addr string) bool {
	if near := c.near.Load(); near != nil {
		return addr == *near
	}
	return slices.ContainsFunc(c.Bootstrap, func(seed string) bool { return withPort(seed) == addr })
}

// withPort adds Kafka's default port to an address without one, as the client does.
func withPort(addr string) string {
	if _, _, err := net.SplitHostPort(addr); err != nil {
		return net.JoinHostPort(strings.Trim(addr, "[]"), "9092")
	}
	return addr
}
