package broker

import (
	"cmp"
	"context"
	"errors"
	"net/netip"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/coord/share"
	"chronik/internal/node/deadletter"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/lag"
)

func (b *Broker) startShares(ctx context.Context) error {
	shares, retention := share.OnNode(share.NodeOptions{
		Metadata: b.controller, Replicas: b.replicas, LeaseValid: b.leaseValid, Config: b.live,
		Store: b.groups.Shares(), DeadLetters: b.letters, Codecs: b.codecs, Clock: b.deps.Clock, Logger: b.logger("share"),
	})
	b.shares, b.handlers.Shares, b.handlers.Retention = shares, shares, retention
	b.retention.Store(retention)
	b.run(ctx, shares.Run)
	b.run(ctx, retention.Run)
	return nil
}

// held implements store.Options.Held. The store starts before b.retention is set.
func (b *Broker) held(id kafka.TopicPartition, end kafka.Offset) kafka.Offset {
	return b.retention.Load().Held(context.Background(), id, end)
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
