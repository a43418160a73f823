package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/http/api"
	"chronik/internal/node/inproc"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/health"
)

// applyClient and applyPrincipal are the client ID and principal under which changes from
// apply.file are logged.
const (
	applyClient    = "apply.file"
	applyPrincipal = "Node:" + applyClient
)

// Inside gives [Deps.Apply] access to the node. Its requests need no login and have all
// permissions: whoever can set apply.file can also set super.users.
type Inside struct {
	File   string
	Clock  clock.Clock
	Logger *slog.Logger
	applier
}

// applier has the methods of Inside. The interface keeps the types of all the node's parts out of
// the packages that use Deps, where Go would compile their generic methods again.
type applier interface {
	Request(context.Context, kmsg.Request) (kmsg.Response, error)
	Registry(context.Context) (*serde.Client, error)
	Formed(context.Context) (whole bool, err error)
	Resize(ctx context.Context, topic string, replicas int) error
	Expect(topics declaredTopics)
	Identify(digest string)
	Report(since time.Time, err error)
}

// declaredTopics has the topics of the file by their names.
type declaredTopics = map[string]kmsg.CreateTopicsRequestTopic

// inside implements applier.
type inside struct{ b *Broker }

// applying is the node's progress in applying the file that apply.file names; see inside.Report.
type applying struct {
	problem atomic.Pointer[health.Finding]
	topics  atomic.Pointer[declaredTopics] // nil until the file is read
	digest  atomic.Value                   // the digest of the file's content, as a string; see inside.Identify
	failed  atomic.Bool                    // applying has failed, and waiting for other nodes will not help
	done    atomic.Bool                    // the whole file has been applied at least once since the start
}

func (a *applying) status() (digest string, problem *health.Finding) {
	digest, _ = a.digest.Load().(string)
	return digest, a.problem.Load()
}

// awaitsFile reports whether auto-creation must leave a topic to apply.file. That ends with the
// first outcome, so that a file that cannot be applied keeps no client waiting.
func (b *Broker) awaitsFile(topic string) bool {
	a := &b.applying
	if b.cfg.ApplyFile == "" || a.done.Load() || a.failed.Load() {
		return false
	}
	if a.topics.Load() == nil {
		return true
	}
	_, declared := b.declaredTopic(topic)
	return declared
}

// declaredTopic returns a topic as apply.file declares it.
func (b *Broker) declaredTopic(name string) (t kmsg.CreateTopicsRequestTopic, declared bool) {
	if topics := b.applying.topics.Load(); topics != nil {
		t, declared = (*topics)[name]
	}
	return t, declared
}

// errUnformed marks the errors of inside.Formed.
var errUnformed = errors.New("waiting for the cluster to form")

// Applied is like Ready, but also requires that the node has applied all of apply.file once. A
// later failure does not count: a typo in the file must not take all nodes out of a load balancer.
// The error does not quote the file, because a probe needs no login.
func (b *Broker) Applied() error {
	switch err := b.Ready(); {
	case err != nil || b.cfg.ApplyFile == "" || b.applying.done.Load():
		return err
	case b.applying.failed.Load():
		return api.ErrFileFailed
	}
	return errors.New("apply.file is not applied yet")
}

func (b *Broker) startApply(ctx context.Context) error {
	if b.cfg.ApplyFile == "" {
		return nil
	}
	if b.deps.Apply == nil {
		return errors.New("apply.file is not supported by this program; use `chronik apply`")
	}
	in := &Inside{File: b.cfg.ApplyFile, Clock: b.deps.Clock, Logger: b.logger("apply"), applier: inside{b}}
	b.run(ctx, func(ctx context.Context) { b.deps.Apply(ctx, in) })
	return nil
}

// Request runs a request of Kafka's API on this node.
func (in inside) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	conn := &kafkaapi.Conn{
		Own: true, Principal: applyPrincipal, Listener: in.b.cfg.Kafka[0].Name, Remote: netip.IPv6Loopback(),
	}
	return in.b.server.Call(ctx, conn, applyClient, inproc.AsReceived(req))
}

// Registry returns a client of the node's schema registry.
func (in inside) Registry(context.Context) (*serde.Client, error) {
	if in.b.schemaServer == nil {
		return nil, errors.New("the node has no schema registry: set schemas=true " +
			"(in a container, CHRONIK_SCHEMAS=0.0.0.0:8081)")
	}
	return serde.ClientOptions{
		URLs: []string{"http://this-node"}, Transport: in.b.schemaServer.OwnTransport(applyPrincipal),
	}.Client(), nil
}

// Formed waits until this node's metadata are current. It then returns an error unless all voters
// of a new cluster have registered, because topics created earlier would get too few replicas by
// default. whole reports whether all brokers are live.
func (in inside) Formed(ctx context.Context) (whole bool, err error) {
	if err := in.b.controller.Barrier(ctx); err != nil {
		return false, fmt.Errorf("%w: no controller responds: %w", errUnformed, err)
	}
	if in.b.handlers.AwaitsRestore() { // the file's topics would take the names of those in the backup
		return false, fmt.Errorf("%w: it awaits `chronik restore`", errUnformed)
	}
	img := in.b.controller.Image()
	if have, want := img.BrokerCount(), min(3, len(img.Voters())); have < want {
		return false, fmt.Errorf("%w: only %d of %d nodes have joined", errUnformed, have, want)
	}
	for b := range img.Brokers() {
		if b.Fenced {
			return false, nil
		}
	}
	return true, nil
}

// Resize starts the moves that give a topic's partitions a different number of replicas.
func (in inside) Resize(ctx context.Context, name string, replicas int) error {
	if in.b.balancer == nil {
		return errors.New("the replication factor cannot change on a single node, which has one replica of each partition")
	}
	cluster, err := in.b.balancer.Cluster(ctx)
	if err != nil {
		return err
	}
	topic := cluster.Image.Topic(name)
	if topic == nil {
		return errors.New("the topic was deleted")
	}
	plan, err := rebalance.Resize(cluster, topic, replicas)
	if err != nil || len(plan.Moves) == 0 {
		return err
	}
	cmd := metadata.ReassignPartitions{Reason: applyClient}
	for _, m := range plan.Moves {
		base := cluster.Image.Partition(m.Partition).PartitionEpoch
		cmd.Partitions = append(cmd.Partitions, metadata.Reassign{Partition: m.Partition, Replicas: m.To, Base: base})
	}
	errs, err := in.b.handlers.Store.ReassignPartitions(ctx, cmd)
	return errors.Join(append(errs, err)...)
}

// Expect sets the topics that the file declares, for auto-creation. The map must not change.
func (in inside) Expect(topics declaredTopics) { in.b.applying.topics.Store(&topics) }

// Identify records the digest of the file's content, or "" if the file is invalid. Health checks
// compare the digests to find nodes with different files.
func (in inside) Identify(digest string) { in.b.applying.digest.Store(digest) }

// Report sets the error that health checks show for apply.file; nil means that the file is applied.
func (in inside) Report(since time.Time, err error) {
	a := &in.b.applying
	a.failed.Store(err != nil && !errors.Is(err, errUnformed))
	if err == nil {
		a.problem.Store(nil)
		a.done.Store(true)
		return
	}
	a.problem.Store(&health.Finding{Kind: &health.Unapplied, Since: since, Why: fmt.Sprintf("%.2000s", err)})
}
