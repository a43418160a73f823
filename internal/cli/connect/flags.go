package connect

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/config"
	"chronik/internal/base/lists"
	"chronik/internal/base/login"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cli/process"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// Flags are the flags of commands that connect to a broker.
type Flags struct {
	security
	Bootstrap []string
	Timeout   time.Duration
	JSON      bool
	flags     *pflag.FlagSet
	answered  bool   // at least one broker has responded
	dialed    func() // notes that the connection flags were used; nil without flags; see watch

	cluster  oneCluster
	compared atomic.Bool // compareBootstrap has run
	failures failures
	// givenNodes returns the nodes of --http; nil for a command without that flag.
	givenNodes func() ([]Node, error)

	fileNamesBrokers bool                   // --command-config has bootstrap.servers
	near             atomic.Pointer[string] // the one of nearBootstrap that is in use; nil if none is
	own              *ownNode               // nil unless the command connects to the node of its environment

	// If Consumes is set, the clients use the fetch.max.wait.ms of --command-config.
	Consumes  bool
	fetchWait time.Duration // 0 for the command's default
	cmd       *cobra.Command
	noted     bool         // the user has been told which settings are ignored
	idle      lists.Shared // flags without effect that were already reported
}

// DefaultBootstrap is the default Kafka listener of a node.
const DefaultBootstrap = "127.0.0.1:9092"

// nearBootstrap are the addresses of the first nodes of `chronik dev`. They are tried in order if
// no broker is given, since one of them may be down.
var nearBootstrap = []string{DefaultBootstrap, "127.0.0.1:9093", "127.0.0.1:9094"}

// timeoutMin is the minimum of --timeout.
const timeoutMin = time.Second

// EnvBootstrap is the environment variable that replaces --bootstrap.
const EnvBootstrap = "CHRONIK_BOOTSTRAP"

// AddFlags adds --bootstrap, --timeout and the flags of security to a command and its subcommands.
func AddFlags(cmd *cobra.Command) *Flags {
	c := &Flags{cmd: cmd}
	bootstrap := cmp.Or(os.Getenv(EnvBootstrap), DefaultBootstrap)
	f := cmd.PersistentFlags()
	c.flags = f
	f.StringSliceVarP(&c.Bootstrap, "bootstrap", "b", strings.Split(bootstrap, ","),
		"bootstrap servers, `HOST:PORT,...` (environment: "+EnvBootstrap+"); by default, the first open port of 9092 to 9094")
	c.addFlags(f)
	// With --http or --registry, a command may need no broker, and no login either.
	c.dialed = watch(f, "bootstrap", "tls")
	c.loginUsed = watch(f, "user", "password-file", "token-file", "keytab", "sasl-mechanism")
	f.DurationVar(&c.Timeout, "timeout", 30*time.Second, "timeout for broker responses")
	return c
}

// watch is like [input.Watch], for several flags that are needed together.
func watch(flags *pflag.FlagSet, names ...string) (used func()) {
	all := lists.Map(names, func(name string) func() { return input.Watch(flags.Lookup(name)) })
	return func() {
		for _, used := range all {
			used()
		}
	}
}

// AddJSON adds the flag --json.
func (c *Flags) AddJSON(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&c.JSON, "json", false, "print JSON")
}

// Print prints v as JSON with --json, and calls text without.
func (c *Flags) Print(cmd *cobra.Command, v any, text func(io.Writer) error) error {
	if c.JSON {
		return output.JSON(cmd.OutOrStdout(), v)
	}
	return text(cmd.OutOrStdout())
}

// PrintList prints a list as JSON with --json, and as a table without.
func (c *Flags) PrintList(cmd *cobra.Command, list any, header []string, rows [][]string) error {
	return c.Print(cmd, list, func(w io.Writer) error { return output.Table(w, header, rows) })
}

// seeds returns the brokers to connect to first. If none was given, it returns only the first of
// nearBootstrap that accepts connections. A client sends requests to all its seeds in turn, and a
// later port may belong to something else: Kafka's controller usually listens on 9093.
func (c *Flags) seeds() []string {
	if c.own != nil || c.named() {
		return c.Bootstrap
	}
	if i := slices.IndexFunc(nearBootstrap, c.accepts); i >= 0 {
		if before := c.near.Swap(&nearBootstrap[i]); i > 0 && before != &nearBootstrap[i] { // it may be another cluster
			output.Note(c.cmd, "using %s, because %s accepts no connections", nearBootstrap[i], DefaultBootstrap)
		}
		return []string{nearBootstrap[i]}
	}
	return c.Bootstrap
}

// Open returns a client that retries for up to --timeout.
func (c *Flags) Open(opts ...kgo.Opt) (*kgo.Client, error) {
	ctx, cancel := context.WithTimeout(context.Background(), c.Timeout)
	defer cancel()
	return c.open(ctx, opts...)
}

// open is like Open. ctx limits the choice among the bootstrap addresses.
func (c *Flags) open(ctx context.Context, opts ...kgo.Opt) (*kgo.Client, error) {
	if c.Timeout < timeoutMin {
		return nil, exit.Usagef("--timeout %v: want at least %v", c.Timeout, timeoutMin)
	}
	secured, dial, err := c.options(c.flags, true)
	if err != nil {
		return nil, exit.Usage(err)
	}
	if plain := config.SplitBootstrap(strings.Join(c.Bootstrap, ",")); !slices.Equal(plain, c.Bootstrap) {
		c.Bootstrap = plain
	}
	if len(c.Bootstrap) == 0 {
		return nil, exit.Usagef("--bootstrap is empty: want HOST:PORT of at least one broker")
	}
	for _, addr := range c.Bootstrap {
		if _, rest, ok := strings.Cut(addr, "://"); ok {
			return nil, exit.Usagef("--bootstrap %s: want HOST:PORT, such as %s", addr, strings.TrimRight(rest, "/"))
		}
	}
	all := append(QuickFailover(), kgo.RequestTimeoutOverhead(min(c.Timeout, 10*time.Second)),
		kgo.ClientID(api.CommandClientID), kgo.RetryTimeout(c.Timeout), kgo.DisableClientMetrics())
	all = append(all, secured...)
	all = append(all, kgo.WithHooks(&c.failures))
	c.identifyGiven(ctx)
	given := c.seeds()
	seeds := c.bestSeeds(ctx, given, all)
	if err := c.cluster.refusal(lists.Map(given, withPort)); err != nil {
		return nil, err
	}
	all = append(all, kgo.SeedBrokers(seeds...))
	if c.own != nil {
		c.own.learn(all)
	}
	// Once a broker has responded, a connection that closes at once means a stopped broker, not a
	// wrong --tls.
	if c.answered {
		all = append(all, kgo.AlwaysRetryEOF())
	}
	unguarded := slices.Clone(all)
	all = append(all, kgo.Dialer(c.guardKafka(dial, lists.Map(seeds, withPort), unguarded)))
	all = append(all, opts...)
	if c.fetchWait > 0 {
		all = append(all, kgo.FetchMaxWait(c.fetchWait))
	}
	client, err := kgo.NewClient(all...)
	if err != nil {
		return nil, exit.Usage(err)
	}
	return client, nil
}

// ping fails early, with a helpful error, if no broker responds.
func (c *Flags) ping(ctx context.Context, client *kgo.Client) error {
	ctx, cancel := context.WithTimeout(ctx, min(c.Timeout, 5*time.Second))
	defer cancel()
	if err := client.Ping(ctx); err != nil {
		return c.Explain(whyRefused(ctx, client, err))
	}
	c.answered = true
	return nil
}

// whyRefused returns the most specific error of all bootstrap brokers after a failed ping, which
// itself reports only the last broker's error. A broker that is down must not hide that another one
// has refused the password.
func whyRefused(ctx context.Context, client *kgo.Client, last error) error {
	seeds := client.SeedBrokers()
	if !unreachable(last) || len(seeds) < 2 {
		return last
	}
	for _, seed := range seeds {
		if _, err := seed.Request(ctx, withoutTopics()); err != nil && !unreachable(err) {
			return err
		}
	}
	return last
}

// unreachable reports whether an error means that a broker has not responded at all.
func unreachable(err error) bool {
	return isDialError(err) || errors.Is(err, context.DeadlineExceeded)
}

// Explain adds the next step to errors that users can resolve.
func (c *Flags) Explain(err error) error { return c.ExplainIn("TOPIC/PARTITION", err) }

// ExplainIn is like Explain, for an error of a known partition, such as "orders/0".
func (c *Flags) ExplainIn(partition string, err error) error {
	if err == nil {
		return nil
	}
	explained, err := c.locate(err)
	closed := errors.As(err, new(*kgo.ErrFirstReadEOF)) || !c.answered && isClosed(err)
	if closed && !explained && !c.answered {
		err = At(c.closedSeed(), err)
	}
	const orKerberos = "; for Kerberos, --keytab or --sasl-mechanism GSSAPI"
	const checkPort = "Check that --bootstrap names a port for clients, not the cluster port.\n"
	switch {
	case explained:
		return err
	case c.answered && unreachable(err):
		return fmt.Errorf("not completed within --timeout %v: %w%s\n"+
			"Some brokers respond, but a required one may not: `chronik cluster status` shows all nodes and the controller",
			c.Timeout, err, c.FailingConnection())
	case unreachable(err):
		return fmt.Errorf("no broker responds at %s: %w%s\n"+
			"Is a node running? Start one with `chronik start`, or set --bootstrap. "+
			"A node that is starting may wait for other nodes of its cluster; see its log",
			strings.Join(c.Bootstrap, ", "), err, c.silence(err))
	case errors.Is(err, kerr.SaslAuthenticationFailed) && c.usesKerberos():
		return err
	case errors.Is(err, kerr.UnsupportedSaslMechanism) && c.usesKerberos():
		return fmt.Errorf("%w\nThe listener needs GSSAPI in sasl.enabled.mechanisms", err)
	case errors.Is(err, kerr.IllegalSaslState):
		return fmt.Errorf("%w\nThe listener may have no SASL: omit the login, or set --bootstrap to another listener", err)
	case errors.Is(err, kerr.SaslAuthenticationFailed), errors.Is(err, kerr.UnsupportedSaslMechanism):
		return fmt.Errorf("%w\nCheck --user, the password and --sasl-mechanism. "+
			"A delegation token needs tokenauth=\"true\", and may have expired; the node's log has the cause", err)
	case closed && c.usesTLS():
		return fmt.Errorf("%w\n"+checkPort+
			"For a listener without TLS omit --tls and --tls-ca, for one with SASL set --user and --password-file"+orKerberos, err)
	case closed:
		return fmt.Errorf("%w\n"+checkPort+
			"For a listener with TLS set --tls or --tls-ca, for one with SASL --user and --password-file"+orKerberos, err)
	case refusesCertificate(err):
		return fmt.Errorf("%w\nSet --tls-cert and --tls-key to a client certificate of an authority that the listener accepts", err)
	case login.CertificateAdvice(err) != "":
		return login.WithAdvice(err)
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return fmt.Errorf("%w\nSet --tls-ca to the file with the CA certificate that signed the broker's certificate", err)
	case errors.Is(err, kerr.LeaderNotAvailable):
		return fmt.Errorf("%w\n`chronik explain %s` shows what a partition waits for", err, partition)
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return fmt.Errorf("%w\n`chronik topic list` shows all topics", err)
	case errors.Is(err, kerr.PolicyViolation) && strings.Contains(err.Error(), kerr.PolicyViolation.Description): // franz-go drops the broker's message
		return fmt.Errorf("%w\n`chronik explain %s` says why; if another cluster has to take the records, "+
			"see `chronik link status` or `chronik region status`", err, partition)
	}
	return err
}

// WithClient calls f with a connected client and a context that ends after --timeout.
func (c *Flags) WithClient(cmd *cobra.Command, f func(context.Context, *kgo.Client) error) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
	defer cancel()
	client, err := c.open(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	if err := c.ping(ctx, client); err != nil {
		return err
	}
	return c.Explain(f(ctx, client))
}

// WithAdmin is like [Flags.WithClient], but passes an admin client.
func (c *Flags) WithAdmin(cmd *cobra.Command, f func(context.Context, *kadm.Client) error) error {
	return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error { return f(ctx, kadm.NewClient(client)) })
}

const (
	dialTimeout = 2 * time.Second
	// handshakeTimeout limits the name lookup, the dial and the TLS handshake together.
	handshakeTimeout = 10 * time.Second
)

// QuickFailover returns options with which franz-go looks for a new leader after 100 ms instead of
// 5 s.
func QuickFailover() []kgo.Opt {
	return []kgo.Opt{
		kgo.MetadataMinAge(100 * time.Millisecond), kgo.DialTimeout(dialTimeout),
		kgo.RetryBackoffFn(func(tries int) time.Duration { return min(25*time.Millisecond<<min(tries, 5), 500*time.Millisecond) }),
	}
}

// LocalAddr returns an address without TLS at which clients on this machine reach the node, or "".
func LocalAddr(addrs []string) string {
	for _, addr := range addrs {
		if host, port, err := config.SplitHostPort(addr); err == nil {
			if host == "::" || host == "0.0.0.0" {
				return fmt.Sprintf("127.0.0.1:%d", port)
			}
			return addr
		}
	}
	return ""
}

// sandbox returns the sandbox of the command line. The flags may belong to a parent of the running
// command, which has no context unless it is the root.
func (c *Flags) sandbox() process.Sandbox {
	s, _ := process.SandboxOf(c.cmd.Root().Context())
	return s
}

// dialer returns the function with which a Kafka client connects; conf is nil without TLS. Unless
// quick is set, it may return nil: the client then keeps its own dialer and timeout.
func (c *Flags) dialer(conf *tls.Config, quick bool) dialFunc {
	s := c.sandbox()
	if quick || c.own != nil {
		s.Dial = c.own.dial(c.dial())
	}
	if s.Dial == nil || conf == nil {
		return s.Dial
	}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
		defer cancel()
		return s.DialTLS(conf)(ctx, network, address)
	}
}

// accepts reports whether a connection to the address opens within a second.
func (c *Flags) accepts(addr string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	conn, err := c.dial()(ctx, "tcp", addr)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}

// node returns a client of a node's HTTP address.
func (c *Flags) node(id int32, at endpoint, conf *tls.Config) Node {
	n := Node{ID: id, Client: HTTPClient(at.addr, conf), at: at}
	n.Dial = c.dial()
	return n
}

// nodeOf is like node, for the address in a key of a broker's configuration. flag is the one that
// replaces this address.
func (c *Flags) nodeOf(b kadm.BrokerDetail, key, flag, addr string, conf *tls.Config) Node {
	advertised := hostPort(b.Host, b.Port)
	at := endpoint{addr: addr, from: fmt.Sprintf("from the setting %s of node %d", key, b.NodeID), remedy: "give its address with " + flag}
	nearby := c.own.is(advertised) || isLoopback(advertised) && slices.ContainsFunc(c.Bootstrap, isLoopback)
	if at.doubtful = isLoopback(addr) && !nearby; at.doubtful {
		_, port, _ := net.SplitHostPort(strings.TrimPrefix(addr, api.HTTPS))
		at.remedy = fmt.Sprintf("run the command on that node's machine, or set %s=0.0.0.0:%s on it, or %s", key, port, at.remedy)
	}
	host, _, _ := net.SplitHostPort(strings.TrimPrefix(addr, api.HTTPS)) // addressOf has joined them
	return c.node(b.NodeID, at, login.ForNode(conf, b.Host, host))
}

// rewordedError replaces the text of an error, for example by the broker's message.
type rewordedError struct {
	error
	text string
}

func (e rewordedError) Error() string { return e.text }

func (e rewordedError) Unwrap() error { return e.error }

// WithMessage adds the broker's message to an error.
func WithMessage(err error, message string) error {
	if message == "" {
		return err
	}
	message = output.Indented(kafkaapi.WithoutPhrase(message))
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return rewordedError{code, code.Message + ": " + message}
	}
	return fmt.Errorf("%w: %s", err, message)
}

// TopicError describes a request that a broker refused. message is the broker's, if it sent one.
func TopicError(what, topic string, err error, message string) error {
	return fmt.Errorf("%s %s: %w", what, topic, WithMessage(err, message))
}

// RefusedBy returns the error of a response, with its message if it has one.
func RefusedBy(code int16, text *string) error {
	err := kerr.ErrorForCode(code)
	if err == nil || text == nil || *text == "" {
		return err
	}
	return rewordedError{err, output.Indented(*text)}
}
