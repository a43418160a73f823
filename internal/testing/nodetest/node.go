package nodetest

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/broker"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// Node is a node in this process.
type Node struct {
	*broker.Broker // nil until the start
	broker.Parts

	ID     kafka.BrokerID
	Config *config.Config
	Deps   broker.Deps // may be changed before the start
	Log    *testkit.Buffer
	Fatal  chan error // gets the argument of Deps.Fatal
	// Check sees each exchange of [Node.Request] unless it is nil.
	Check func(t *testing.T, req *http.Request, body string, resp *http.Response, answer []byte)

	t      *testing.T
	closed atomic.Bool
}

// Load returns the configuration of a node that chooses its ports. set has keys as KEY=VALUE.
func Load(t *testing.T, dir string, set ...string) *config.Config {
	t.Helper()
	cfg, err := config.Load(config.Sources{Set: append([]string{"data=" + dir, "kafka=127.0.0.1:0", "http=127.0.0.1:0"}, set...)})
	if err != nil {
		t.Fatal(err)
	}
	for _, interval := range []*time.Duration{&cfg.BackupInterval, &cfg.RegionPublishInterval} {
		if *interval == time.Second { // the shortest that users can set
			*interval = brisk
		}
	}
	return cfg
}

// brisk is a short interval that replaces defaults which would only slow tests down.
const brisk = 100 * time.Millisecond

// NewNode returns a node that is not started.
func NewNode(t *testing.T, cfg *config.Config, fs vfs.FS) *Node {
	testkit.FailOnPanics(t)
	n := &Node{ID: kafka.BrokerID(cfg.NodeID), Config: cfg, Log: &testkit.Buffer{}, Fatal: make(chan error, 1), t: t}
	n.Deps = broker.Deps{
		FS: fs, Clock: clock.System{}, Listen: Listen(t), Dial: Dial(t), Logger: slog.New(slog.NewTextHandler(n.Log, nil)),
		Version: "test", MirrorPoll: brisk, Fatal: func(err error) { n.Fatal <- err },
	}
	return n
}

// Start starts the node. The end of the test stops it, and shows its log if the test has failed.
func (n *Node) Start(ctx context.Context) error {
	n.Broker = broker.New(n.Config, n.Deps)
	if err := n.Broker.Start(ctx); err != nil {
		return err
	}
	n.Parts = n.Broker.Parts()
	n.t.Cleanup(func() {
		if n.t.Failed() {
			n.t.Logf("log of node %d in %s:\n%s", n.ID, n.Config.DataDir, n.Log)
		}
		n.Stop(n.t)
	})
	return nil
}

// StartNode starts a node with a configuration and a file system.
func StartNode(t *testing.T, cfg *config.Config, fs vfs.FS) *Node {
	t.Helper()
	n := NewNode(t, cfg, fs)
	if err := n.Start(t.Context()); err != nil {
		t.Fatalf("start: %v\n%s", err, n.Log)
	}
	return n
}

// Start starts a node in a new directory of the [Disk].
func Start(t *testing.T, set ...string) *Node {
	t.Helper()
	return StartNode(t, Load(t, Dir(t), set...), Disk(t))
}

// Close closes the node, unless it was called before.
func (n *Node) Close(ctx context.Context) error {
	if n.closed.Swap(true) {
		return nil
	}
	return n.Broker.Close(ctx)
}

// Stop is a Close that must succeed.
func (n *Node) Stop(t *testing.T) {
	t.Helper()
	if err := n.Close(testkit.Context(t, time.Minute)); err != nil {
		t.Errorf("stop of node %d: %v\n%s", n.ID, err, n.Log)
	}
}

// Partition returns the node's replica of the first partition of a topic.
func (n *Node) Partition(t *testing.T, topic string) *replica.Partition {
	t.Helper()
	p, err := n.Replicas.Partition(n.Image().Topic(topic).TopicPartition(0))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// Marker texts, which tests search for in responses to detect leaks.
const (
	RecordField      = "field-of-a-record"
	RecordValue      = "value-of-a-record"
	RegistryPassword = "password-of-the-registry"
)

// Secured has access control, the topic payroll with a table, and users whose password is
// "of NAME". alice and admin are super users; alice and nobody also have tokens.
type Secured struct {
	*Node
	Admin     *kgo.Client
	AuditFile string
	elsewhere atomic.Bool // new connections seem to come from another host
}

// NobodyToken is the token of a user without permissions.
const NobodyToken = "a-token-of-32-characters-for-nobody"

// StartSecured starts a node with further settings.
func StartSecured(t *testing.T, set ...string) *Secured {
	t.Helper()
	n := &Secured{AuditFile: filepath.Join(t.TempDir(), "audit")}
	tokens := TokenFile(t)
	if err := os.WriteFile(tokens, []byte("alice "+AliceToken+"\nnobody "+NobodyToken+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg := Load(t, "/data", append([]string{"kafka=sasl://127.0.0.1:0", "acl=true", "super.users=User:admin;User:alice", "bucket=file:///bucket",
		"http.admin.tokens=" + tokens, "audit.log=" + n.AuditFile, "connection.failed.authentication.delay.ms=0",
		"log.retention.check.interval.ms=1000", "schema.registry.basic.auth.user.info=user:" + RegistryPassword}, set...)...)
	cfg.Users = config.Passwords{}
	for _, user := range []string{"admin", "nobody", "monitor", "reader", "analyst"} {
		cfg.Users[user] = "of " + user
	}
	fs := vfstest.NewMem(0)
	if err := fs.MkdirAll("/bucket"); err != nil {
		t.Fatal(err)
	}
	n.Node = NewNode(t, cfg, fs)
	n.Serve(t)
	n.fill(t)
	return n
}

// Serve starts the node with listeners that can fake their clients' addresses.
func (n *Secured) Serve(t *testing.T) {
	t.Helper()
	n.Deps.Listen = func(network, address string) (net.Listener, error) {
		l, err := Listen(t)(network, address)
		return disguising{l, &n.elsewhere}, err
	}
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func (n *Secured) fill(t *testing.T) {
	t.Helper()
	n.Admin = n.Client(t, kgo.SeedBrokers(n.Server.Addrs()[0].String()), kgo.SASL(scram.Auth{User: "admin", Pass: "of admin"}.AsSha256Mechanism()))
	ctx, adm := testkit.Context(t, time.Minute), kadm.NewClient(n.Admin)
	keys := map[string]*string{"chronik.table": new("iceberg"), "chronik.table.interval.ms": new("1000"), "remote.storage.enable": new("true")}
	if _, err := adm.CreateTopic(ctx, 1, 1, keys, "payroll"); err != nil {
		t.Fatal(err)
	}
	if err := n.Admin.ProduceSync(ctx, &kgo.Record{Topic: "payroll", Key: []byte("1"), Value: fmt.Appendf(nil, `{%q: %q}`, RecordField, RecordValue)}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	for _, rule := range []*kadm.ACLBuilder{
		kadm.NewACLs().Clusters().Allow("User:monitor", "User:analyst").Operations(kadm.OpDescribe),
		kadm.NewACLs().Topics("payroll").Allow("User:reader", "User:analyst").Operations(kadm.OpRead),
		kadm.NewACLs().Groups("g").TransactionalIDs("g").Allow("User:reader").Operations(kadm.OpDescribe),
	} {
		if _, err := adm.CreateACLs(ctx, rule.AllowHosts().ResourcePatternType(kadm.ACLPatternLiteral)); err != nil {
			t.Fatal(err)
		}
	}
}

// disguising is a listener that makes its clients appear to come from another host while elsewhere
// is set.
type disguising struct {
	net.Listener
	elsewhere *atomic.Bool
}

func (l disguising) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil && l.elsewhere.Load() {
		conn = disguised{conn}
	}
	return conn, err
}

type disguised struct{ net.Conn }

func (disguised) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 7), Port: 1} }

// Caller is a kind of client of the HTTP server.
type Caller struct {
	User, Password, Token string
	Host, Site            string // the headers Host and Sec-Fetch-Site, if they are not the usual ones
	Local                 bool
	Rights                string // what it has of the needs in the docs
}

// User returns a caller who logs in with the password that a [Secured] node knows.
func User(name, rights string) Caller {
	return Caller{User: name, Password: "of " + name, Rights: rights}
}

// Send returns the status and the body of a response; of a stream, only the status and the first
// records.
func (n *Secured) Send(t *testing.T, c Caller, method, path, body string) (int, string) {
	t.Helper()
	n.elsewhere.Store(!c.Local)
	defer n.elsewhere.Store(false)
	_, addr := n.Serves()
	req, err := http.NewRequestWithContext(t.Context(), method, "http://"+addr+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Host = c.Host
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Sec-Fetch-Site", c.Site)
	if c.User != "" {
		req.SetBasicAuth(c.User, c.Password)
	} else if c.Token != "" {
		req.Header.Set("Authorization", "Bearer "+c.Token)
	}
	transport := Transport(t)
	transport.DisableCompression = true
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.Header.Get("Content-Type") == "text/event-stream" {
		if strings.Contains(path, "/stream") {
			return resp.StatusCode, (&RecordStream{Scanner: bufio.NewScanner(resp.Body)}).Next(t, 1)
		}
		return resp.StatusCode, ""
	}
	return resp.StatusCode, string(bodyOf(t, resp))
}

// WantShown sends "METHOD PATH [BODY]". The response must have one text, and lack another.
func (n *Secured) WantShown(t *testing.T, c Caller, request string, status int, has, lacks string) {
	t.Helper()
	method, rest, _ := strings.Cut(request, " ")
	path, body, _ := strings.Cut(rest, " ")
	got, text := n.Send(t, c, method, path, body)
	if got != status || !strings.Contains(text, has) || lacks != "" && strings.Contains(text, lacks) {
		t.Errorf("%s, %s: status %d, want %d with %q and without %q: %s", c.User, request, got, status, has, lacks, text)
	}
}
