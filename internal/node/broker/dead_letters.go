package broker

import (
	"cmp"
	"context"
	"errors"
	"net/netip"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/node/deadletter"
	"chronik/internal/node/kafkaapi"
)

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
