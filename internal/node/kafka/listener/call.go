package listener

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wire"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/kafka/quota"
)

// Call runs a request of a client that has no Kafka connection, under the client's quotas of bytes
// and of mutations. body has its version; client must not be in use by another request.
//
// There is no connection to pause, so a client beyond its quota waits before the request runs. If
// the wait would be too long, Call returns THROTTLING_QUOTA_EXCEEDED.
func (s *Server) Call(ctx context.Context, client *kafkaapi.Conn, clientID string, body kmsg.Request) (kmsg.Response, error) {
	r := &kafkaapi.Request{Key: body.Key(), Version: body.GetVersion(), ClientID: clientID, Conn: client, Body: body}
	r.TellsPending = true
	if least, most, ok := s.opts.Handlers.Lookup(r.Key); !ok || r.Version < least || r.Version > most {
		return nil, kafka.ErrUnsupportedVersion.With("the node does not support version %d of %s", r.Version, kmsg.NameForKey(r.Key))
	}
	quotas := s.quotas.Client(nil, s.clientQuotas(), strings.TrimPrefix(client.Principal, "User:"), clientID)
	if err := s.chargeCall(ctx, quotas, r); err != nil {
		return nil, err
	}
	response := s.opts.Handlers.Dispatch(ctx, r)(ctx)
	switch {
	case response.Message != nil:
		return response.Message, nil
	case response.Payload != nil:
		s.quotas.Use(quotas, quota.Fetch, float64(response.Payload.Size()), s.opts.Clock.Now())
		return decodePayload(response.Payload, body.ResponseKind())
	case ctx.Err() != nil:
		return nil, ctx.Err()
	}
	return nil, errors.New("the request has no response")
}

// chargeCall applies the client's quotas before a request without a connection (see [Server.Call])
// is dispatched.
func (s *Server) chargeCall(ctx context.Context, quotas *quota.Client, r *kafkaapi.Request) error {
	switch {
	case strictMutations[r.Key] > 0 && quotas.Limited(quota.Mutations):
		r.Mutate = s.refuseMutations(quotas)
	case r.Key == fetchKey && quotas.Limited(quota.Fetch):
		return s.awaitCall(ctx, quotas, quota.Fetch, "consumer_byte_rate")
	case r.Key == produceKey && quotas.Limited(quota.Produce):
		if err := s.awaitCall(ctx, quotas, quota.Produce, "producer_byte_rate"); err != nil {
			return err
		}
		bytes := 0
		for _, t := range r.Body.(*kmsg.ProduceRequest).Topics {
			for _, p := range t.Partitions {
				bytes += len(p.Records)
			}
		}
		s.quotas.Use(quotas, quota.Produce, float64(bytes), s.opts.Clock.Now())
	}
	return nil
}

// callPauseMax is the longest time that a request without a connection (see [Server.Call]) waits
// for its client's quota.
const callPauseMax = 2 * time.Second

// awaitCall waits until the client is within its quota, which has the given name.
func (s *Server) awaitCall(ctx context.Context, quotas *quota.Client, r quota.Resource, name string) error {
	for waited := time.Duration(0); ; {
		d := s.quotas.Use(quotas, r, 0, s.opts.Clock.Now())
		if d == 0 {
			return nil
		}
		if waited == 0 {
			s.counters.throttled[r].Add(1)
		}
		if waited += d; waited > callPauseMax {
			return kafka.ErrThrottlingQuotaExceeded.With("the quota %s is exceeded; retry in %v", name, d.Round(time.Millisecond))
		}
		if !clock.Sleep(ctx, s.opts.Clock, d) {
			return ctx.Err()
		}
	}
}

// decodePayload copies a payload into memory, releases it, and decodes the copy into response.
func decodePayload(p *wire.Payload, response kmsg.Response) (kmsg.Response, error) {
	if p.Release != nil {
		defer p.Release()
	}
	body := make([]byte, 0, p.Size())
	for _, part := range p.Parts {
		if part.File == nil {
			body = append(body, part.Bytes...)
			continue
		}
		start := len(body)
		body = body[:start+int(part.Len)]
		if _, err := part.ReadAt(body[start:], part.Off); err != nil {
			return nil, fmt.Errorf("read records: %w", err)
		}
	}
	return response, response.ReadFrom(body)
}
