package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/node/kafka/kafkaapi"
)

// Routed is a special node ID. It sends a request where a Kafka client would: to the group's
// coordinator, to the partitions' leaders, or to any node.
const Routed kafka.BrokerID = -1

// Client administers a cluster.
//
// A method that changes several things returns an error for each, in the order of its arguments,
// and separately the error of the whole request. [First] reduces these to one.
type Client struct {
	// Send sends a request to a node, or to Routed. If only some leaders respond to a routed
	// request, it returns their results together with an error.
	Send func(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error)
	// With DryRun, methods change nothing, and return the errors that the cluster can foresee.
	DryRun bool
	// Timeout is how long the cluster may work on a change of topics; 15 s by default.
	Timeout time.Duration
	// With Waits, a read that finds no leader or coordinator waits for one until its context ends.
	Waits bool
	// Codecs decompresses records within a node's budget. With nil, there is no budget.
	Codecs *record.Codecs
}

// Over returns a Client that uses a Kafka client.
func Over(client *kgo.Client) Client {
	return Client{Waits: true, Codecs: new(record.Codecs), Send: func(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
		if node == Routed {
			return client.Request(ctx, req)
		}
		return client.Broker(int(node)).RetriableRequest(ctx, req)
	}}
}

// Request sends a routed request. It implements [kmsg.Requestor].
func (c Client) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return c.Send(ctx, Routed, req)
}

// On returns a Client that sends all requests to one node.
func (c Client) On(node kafka.BrokerID) Client {
	send := c.Send
	c.Send = func(ctx context.Context, _ kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
		return send(ctx, node, req)
	}
	return c
}

// Dry returns a Client with DryRun set to dryRun.
func (c Client) Dry(dryRun bool) Client {
	c.DryRun = dryRun
	return c
}

func (c Client) timeoutMillis() int32 {
	return int32(min(cmp.Or(c.Timeout, 15*time.Second), 24*time.Hour).Milliseconds())
}

// again pauses and returns true if a read that failed with err should be repeated.
func (c Client) again(ctx context.Context, err error) bool {
	return c.Waits && transient(err) && clock.Sleep(ctx, clock.System{}, 50*time.Millisecond)
}

func transient(err error) bool {
	return kerr.IsRetriable(err) && !errors.Is(err, kerr.UnknownTopicOrPartition)
}

// Cluster returns the cluster's ID and its live brokers, of which there is at least one.
func (c Client) Cluster(ctx context.Context) (*kmsg.MetadataResponse, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{} // nil would request all
	resp, err := req.RequestWith(ctx, c)
	if err == nil && len(resp.Brokers) == 0 {
		err = errors.New("no broker is live")
	}
	return resp, err
}

// Error is an error code in a response. errors.Is matches it with the values of both kerr and
// package kafka.
type Error struct {
	Code    int16
	Message string // the broker's error message; may be empty
}

// Err returns the error of a response, or nil for code 0.
func Err(code int16, message *string) error {
	if code == 0 {
		return nil
	}
	return &Error{code, kafkaapi.WithoutPhrase(kafka.OrEmpty(message))}
}

func (e *Error) Error() string {
	known := kerr.TypedErrorForCode(e.Code)
	return known.Message + ": " + cmp.Or(e.Message, known.Description)
}

func (e *Error) Unwrap() []error {
	return []error{kerr.ErrorForCode(e.Code), kafka.ByCode(e.Code).(*kafka.Error).With("%s", e.Message)}
}

// First returns the error of a request, or else the first error of its parts.
func First(parts []error, request error) error { return cmp.Or(request, cmp.Or(parts...)) }

// inOrder matches results to the parts of a request by name, and returns them in the request's
// order. A Kafka client that splits a request does not keep that order.
func inOrder[P, R any](parts []P, results []R, ofPart func(P) string, ofResult func(R) string) ([]R, error) {
	byName := map[string]R{}
	for _, r := range results {
		byName[ofResult(r)] = r
	}
	ordered := make([]R, len(parts))
	for i, part := range parts {
		var ok bool
		if ordered[i], ok = byName[ofPart(part)]; !ok {
			return nil, fmt.Errorf("the response has no result for %q", ofPart(part))
		}
	}
	return ordered, nil
}

// errNoDryRun is returned in a dry run for a request that cannot be dry-run, so that it changes
// nothing.
var errNoDryRun = errors.New("this request does not support a dry run, and was not sent")
