package matrix

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// world is a cluster with subjects.
type world struct {
	t        *testing.T
	cluster  *nodetest.Cluster
	home     *site        // of the cluster
	source   func() *site // of another cluster, for links and standbys; it starts at the first call
	http     *http.Client
	subjects []*subject
	user     string // who sends the requests; "" in a world without logins

	state     state // as last observed
	audited   metadata.Offset
	logged    []int // how much of each node's log is checked
	auditLogs auditLogs
	spoiled   bool // the world is not as it was built

	faults      []string // of the current cell
	accepted    []string // the entries that have succeeded
	steps, runs int
}

// site is where requests go.
type site struct {
	node   *nodetest.Node // takes the HTTP requests
	client *kgo.Client
}

// background is the interval of the nodes' background work, such as retention and compaction.
const background = 500 * time.Millisecond

var nodeSettings = []string{
	"bucket=file:///bucket", nodetest.WithRegistry, "acl=true", "super.users=User:ANONYMOUS", "auto.create.topics.enable=false",
	"offsets.topic.num.partitions=2", "transaction.state.log.num.partitions=1", "backup.interval.ms=2000",
	"rebalance.delay.ms=86400000", // replicas that a cell has drained must not move back during a later one
	fmt.Sprint("log.retention.check.interval.ms=", background.Milliseconds()),
	fmt.Sprint("log.cleaner.backoff.ms=", background.Milliseconds()),
	fmt.Sprint("remote.log.manager.task.interval.ms=", background.Milliseconds()),
}

// newWorld starts a cluster. Topics have two replicas, so that some requests reach a node without
// one, and so that replicas can move.
func newWorld(t *testing.T, k *kind) *world {
	nodes := 3
	if k.spare {
		nodes++
	}
	w := &world{t: t, logged: make([]int, nodes), auditLogs: auditLogs{dir: t.TempDir(), read: map[string]int{}}}
	w.cluster = nodetest.StoppedCluster(t, nodes, slices.Concat(nodeSettings, []string{
		"default.replication.factor=2", "min.insync.replicas=1", "audit.log=" + filepath.Join(w.auditLogs.dir, "NODE"),
	}, k.settings)...)
	for _, c := range w.cluster.Configs {
		for _, user := range k.users {
			if c.Users == nil {
				c.Users, w.user = config.Passwords{}, user
			}
			c.Users[user] = password
		}
	}
	w.cluster.StartAll()
	w.home = &site{w.cluster.Nodes[0], w.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))}
	w.source = sync.OnceValue(w.startSource)
	w.http = &http.Client{Transport: &http.Transport{DialContext: nodetest.Dial(t)}}
	t.Cleanup(w.http.CloseIdleConnections)

	if k.mixes == nil {
		w.build(k, "first", "other", "third")
	}
	for i, mixed := range k.mixes {
		w.build(mixed, fmt.Sprint("mixed", string(rune('a'+i))))
	}
	w.home.node = w.bystander()
	w.settle()
	w.observe(w.subjects...)
	for _, s := range w.subjects {
		if log := w.state.logs[s.topic]; log.exists {
			s.records = log.records
		}
	}
	return w
}

// password is that of all users.
const password = "the password"

// client returns a client of the world's user.
func (w *world) client(opts ...kgo.Opt) *kgo.Client {
	if w.user != "" {
		seed, _ := addressesOf(w.cluster.Nodes[0])
		opts = append(opts, kgo.SeedBrokers(seed), kgo.SASL(plain.Auth{User: w.user, Pass: password}.AsMechanism()))
	}
	return w.cluster.Client(opts...)
}

func (w *world) startSource() *site {
	n := nodetest.NewNode(w.t, nodetest.Load(w.t, "/data", nodeSettings...), vfstest.NewMem(0))
	n.Deps.Bucket = w.cluster.Bucket
	w.check(n.Start(w.t.Context()))
	return &site{n, n.Client(w.t, kgo.RecordPartitioner(kgo.ManualPartitioner()))}
}

// build adds subjects of a kind.
func (w *world) build(k *kind, names ...string) {
	known := len(w.subjects)
	for _, name := range names {
		w.subjects = append(w.subjects, &subject{w: w, site: w.home, name: name,
			topic: strings.TrimSuffix(name, controls)})
	}
	for _, act := range k.recipe {
		for _, s := range w.subjects[known:] {
			act(s)
		}
		w.awaitMetadata()
	}
}

// bystander returns a node that coordinates no group, and so must pass requests on.
func (w *world) bystander() *nodetest.Node {
	i := slices.IndexFunc(w.cluster.Nodes, func(n *nodetest.Node) bool {
		return n.ID != w.leader(kafka.OffsetsTopic, 0) && n.ID != w.leader(kafka.OffsetsTopic, 1)
	})
	return w.cluster.Nodes[i]
}

// image returns the newest metadata that a node has.
func (w *world) image() *metadata.Image {
	newest := w.cluster.Nodes[0].Image()
	for _, n := range w.cluster.Nodes[1:] {
		if img := n.Image(); img.Offset() > newest.Offset() {
			newest = img
		}
	}
	return newest
}

func (w *world) leader(topic string, partition int32) kafka.BrokerID {
	if t := w.image().Topic(topic); t != nil {
		return t.Partitions.At(partition).Leader
	}
	return kafka.NoLeader
}

// awaitMetadata waits until all nodes have the changes that one of them has now.
func (w *world) awaitMetadata() {
	offset := w.image().Offset()
	for _, n := range w.cluster.Nodes {
		testkit.Eventually(w.t, "all nodes have the metadata", func() bool { return n.Image().Offset() >= offset })
	}
}

// settle lets all background work run at least once.
func (w *world) settle() { time.Sleep(2*background + background/5) }

// awaitSlowly waits for a condition that is costly to check, and depends on background work.
func (w *world) awaitSlowly(what string, condition func() bool) {
	w.t.Helper()
	for began := time.Now(); !condition(); time.Sleep(background) {
		if time.Since(began) > hang {
			w.t.Fatalf("not within %v: %s", hang, what)
		}
	}
}

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) must(what string, a answer) {
	w.t.Helper()
	if a.refused || a.fault != "" {
		w.t.Fatalf("%s: %v", what, a)
	}
}

// controls may end the name of a subject. It clears the screen, and forges a line.
const controls = "\x1b[2J\u009b2J\r\x7f\nforged"

// subject is a topic, with the group, link and other things that are named after it.
type subject struct {
	w       *world
	site    *site
	name    string
	topic   string   // the same as name, except for an internal topic or a name with controls
	records []stored // as built

	schemaID byte // 0 if the values are JSON
	written  int
}

func (s *subject) group() string { return s.name + "-readers" }

// client returns a client whose ID is the subject's name.
func (s *subject) client(opts ...kgo.Opt) *kgo.Client {
	return s.w.client(append(slices.Clone(opts), kgo.ClientID(s.name))...)
}

// value returns a value that the topic accepts.
func (s *subject) value(item string) []byte {
	if s.schemaID == 0 {
		return fmt.Appendf(nil, `{"item": %q}`, item)
	}
	return append([]byte{0, 0, 0, 0, s.schemaID, byte(2 * len(item))}, item...) // Avro
}

// expand replaces the placeholders of a step, which include the parameters of all routes. A subject
// without a world gives them values that only have the right form.
func (s *subject) expand(text string) string {
	if s.w == nil {
		s = &subject{name: "name", topic: "name"}
	}
	cluster, level, address, http, source := "id", "1", "host:1", "host:1", "host:1"
	if w := s.w; w != nil {
		cluster, level = w.image().ClusterID(), fmt.Sprint(int(w.image().Level()))
		address, http = addressesOf(w.cluster.Nodes[1]) // of {node}
		if strings.Contains(text, "{source}") {
			source, _ = addressesOf(w.source().node)
		}
	}
	values := []string{
		"{name}", s.name, "{user}", s.name, "{link}", s.name, "{group}", s.group(), "{id}", s.name + "-writer",
		"{topic}", s.topic, "{table}", s.topic, "{subject}", strings.TrimSuffix(s.name, controls) + "-value",
		"{partition}", "0", "{offset}", "4", "{part}", "value", "{node}", "2", "{namespace}", "topics", "{erasure}", "1",
		"{cluster}", cluster, "{level}", level, "{address}", address, "{http}", http, "{source}", source,
	}
	for pair := range slices.Chunk(values, 2) {
		text = strings.ReplaceAll(text, pair[0], pair[1])
	}
	return text
}

func addressesOf(n *nodetest.Node) (kafka, http string) {
	listeners, http := n.Serves()
	return strings.TrimPrefix(listeners[0], "sasl://"), http
}

func quoted(text string) string { return strconv.Quote(text) }
