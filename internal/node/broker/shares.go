package broker

import (
	"cmp"
	"context"
	"errors"
	"net/netip"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/share"
	"chronik/internal/node/deadletter"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/lag"
)

func (b *Broker) startShares(ctx context.Context) error {
	b.shares = share.NewService(share.Options{
		Log:   func(id kafka.TopicPartition) (share.Log, error) { return b.replicas.Partition(id) },
		Store: b.groups.Shares(), DeadLetters: b.letters,
		Config: b.shareConfig, Barrier: b.shareBarrier,
		ConfigVersion:     func() int64 { return int64(b.controller.Image().Offset()) },
		SessionPartitions: func() int { return b.live.Load().FetchSessionPartitionsMax },
		Codecs:            b.codecs, Clock: b.deps.Clock, Logger: b.logger("share"),
	})
	b.handlers.Shares = b.shares
	b.groups.OnReminder(func(key share.Key) {
		// For a partition that follows another cluster, that cluster writes the dead letters.
		if p, err := b.replicas.Partition(key.Partition); err == nil && p.Source() == nil {
			b.shares.Resume(key)
		}
	})
	b.run(ctx, b.shares.Run)
	retention := share.NewRetention(share.RetentionOptions{
		Image: b.controller.Image, LeaseValid: b.leaseValid, Starts: b.groups.ShareStarts, LogStart: b.ownLogStart,
		Resume: b.shares.Resume, Interval: b.cfg.RetentionCheckInterval, Clock: b.deps.Clock, Logger: b.logger("share"),
	})
	b.retention.Store(retention)
	b.handlers.Retention = retention
	b.run(ctx, retention.Run)
	return nil
}

// held implements store.Options.Held. The store starts before the node can ask coordinators, so
// b.retention may still be nil.
func (b *Broker) held(id kafka.TopicPartition, end kafka.Offset) kafka.Offset {
	if r := b.retention.Load(); r != nil {
		return r.Held(context.Background(), id, end)
	}
	return 0
}

func (b *Broker) ownLogStart(id kafka.TopicPartition) (start kafka.Offset, leads bool) {
	p, err := b.replicas.Partition(id)
	if err != nil || p.Source() != nil {
		return 0, false
	}
	_, _, leads = p.Leader()
	return p.LogStart(), leads
}

// shareBarrier is a barrier that fails during a restore. A restore creates the topics before it
// copies the groups' states, so a queue that loaded its state then would start over.
func (b *Broker) shareBarrier(ctx context.Context) error {
	err := b.controller.Barrier(ctx)
	if err == nil && b.controller.Image().Restores() {
		return errors.New("the cluster is being restored from the bucket")
	}
	return err
}

// shareConfig returns the current keys of a share group.
func (b *Broker) shareConfig(group string) config.ShareGroups {
	own := b.controller.Image().Config(metadata.Resource{Type: metadata.GroupResource, Name: group})
	return b.live.Load().ResolveShareGroup(own)
}

// serveShareStatus answers coordinators' queries about the share locks on this node, even if it has
// no HTTP listener.
func (b *Broker) serveShareStatus() *lag.Leaders {
	logs := bounds.Options{}.OnReplicas(b.replicas)
	return lag.NewLeaders(lag.LeadersOptions{
		Node: b.id, Image: b.controller.Image, Local: logs.Local, Led: logs.Led, Status: b.shares.Status,
		Peers: b.endpoint(), Clock: b.deps.Clock,
	})
}

// deadLetterClient is the client ID of dead letters in logs and statistics.
const deadLetterClient = "dead-letters"

// openDeadLetters creates the writer of dead letters, which also serves other nodes.
func (b *Broker) openDeadLetters(context.Context) error {
	b.letters = deadletter.New(deadletter.Options{
		Node: b.id, Image: b.controller.Image, Config: b.live, Replicas: b.replicas, Codecs: b.codecs,
		Clock: b.deps.Clock, Peers: b.endpoint(), Call: b.callForDeadLetters, MayCopy: b.handlers.MayCopy,
	})
	return nil
}

// callForDeadLetters runs a request for the dead-letter writer. It bypasses the listener, which
// would apply the default client quotas.
func (b *Broker) callForDeadLetters(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if state := b.state.Load(); state != nil { // the handlers may be incomplete
		return nil, errors.New("the node is starting or stopping")
	}
	req.SetVersion(kafkaapi.NewestVersion(req.Key()))
	conn := &kafkaapi.Conn{Own: true, Principal: "Node:" + deadLetterClient, Listener: b.cfg.Kafka[0].Name, Remote: netip.IPv6Loopback()}
	r := &kafkaapi.Request{Key: req.Key(), Version: req.GetVersion(), ClientID: deadLetterClient, Conn: conn, Body: req}
	if resp := b.handlers.Dispatch(ctx, r)(ctx).Message; resp != nil {
		return resp, nil
	}
	return nil, cmp.Or(ctx.Err(), errors.New("the request has no response"))
}
