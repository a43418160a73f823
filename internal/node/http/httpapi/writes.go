package httpapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas"
	"chronik/internal/node/http/restproxy"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/producer"
)

// This file has what all routes that produce records share: limits, and the client.

const (
	writesMax       = 128      // requests in progress
	writeBytesMax   = 16 << 20 // of a body, or of one record of a stream
	writingBytesMax = 64 << 20 // of all bodies in progress
)

// writes is the state of the routes that produce records.
type writes struct {
	slots    chan struct{}
	bytes    atomic.Int64 // that were read from the bodies of requests in progress
	bytesMax int64        // writingBytesMax under the memory limit
	bodyMax  int64        // writeBytesMax under the memory limit
	producer producer.Producer

	once     sync.Once
	encoders *producer.Encoders
}

func (w *writes) init(limit memory.Limit) {
	w.slots, w.producer.Clock = make(chan struct{}, limit.Count(writesMax, 32)), clock.System{}
	w.bytesMax = limit.Scale(writingBytesMax)
	w.bodyMax = min(writeBytesMax, w.bytesMax/2)
}

// produce writes records as a client, through the leaders of their partitions. See
// [producer.Producer.Produce] for the results, and [producer.Summary] for one error of them all.
func (c *Components) produce(ctx context.Context, client *kafkaapi.Conn, req producer.Request) ([]producer.Result, error) {
	return c.server.writes.producer.Produce(ctx, clusterAs{c, client}, req)
}

// clusterAs implements producer.Cluster.
type clusterAs struct {
	*Components
	client *kafkaapi.Conn
}

func (c clusterAs) Self() kafka.BrokerID   { return c.NodeID }
func (c clusterAs) Image() *metadata.Image { return c.Metadata.Image() }

func (c clusterAs) May(o acl.Operation, resource acl.Resource, name string) bool {
	return c.API.CheckAccess(c.client, o, resource, name) == nil
}

func (c clusterAs) Require(o acl.Operation, resource acl.Resource, name string) error {
	return c.checkAccess(c.client, o, resource, name)
}

func (c clusterAs) Call(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	return c.callOn(ctx, node, c.client, req)
}

func (c clusterAs) BatchBytes(t *metadata.Topic) int {
	resolved, _ := c.API.Config.Load().ResolveTopic(t.Config) // has defaults for unknown keys
	return int(resolved.MaxMessageBytes)
}

// writeRequest is a request of a client that may write to the topic in its path. It implements
// restproxy.Client.
type writeRequest struct {
	clusterAs
	w    http.ResponseWriter
	r    *http.Request
	body *countedBody
}

// writing is the handler of a route that produces records.
func writing(serve func(*writeRequest)) func(*Server) http.HandlerFunc {
	return func(s *Server) http.HandlerFunc {
		return s.limitedLogins(s.writes.slots, func(w http.ResponseWriter, r *http.Request) {
			c := s.runs(w)
			if c == nil {
				return
			}
			client, err := s.writer(r)
			if err == nil {
				err = c.checkAccess(client, acl.Write, acl.Topic, r.PathValue("topic"))
			}
			if err == nil && r.ContentLength > s.writes.bodyMax {
				err = s.writes.errBodyTooLarge()
			}
			if coding := r.Header.Get("Content-Encoding"); err == nil && coding != "" && coding != "identity" {
				err = refuse(http.StatusUnsupportedMediaType, kafka.ErrInvalidRequest.With(
					"the node does not decode the Content-Encoding %q: send the body without it", clip(coding)))
			}
			if err != nil {
				s.refuseClient(w, r, err)
				return
			}
			body := &countedBody{in: r.Body, all: &s.writes}
			defer body.Release()
			serve(&writeRequest{clusterAs{c, client}, w, r, body})
		})
	}
}

func (q *writeRequest) Produce(req producer.Request) ([]producer.Result, error) {
	results, err := q.produce(q.r.Context(), q.client, req)
	_ = http.NewResponseController(q.w).SetWriteDeadline(time.Now().Add(q.server.answerMax))
	return results, err
}

func (q *writeRequest) Encoder(ref producer.SchemaRef) (*producer.Encoder, error) {
	if q.API.Static.Schemas == "" && !schemas.Exists(q.Image()) {
		return nil, schemas.SubjectNotFound.With("The cluster has no schema registry: set the broker key schemas.")
	}
	w := &q.server.writes
	w.once.Do(func() { w.encoders = producer.NewEncoders(q.Schemas, clock.System{}) })
	ctx, cancel := context.WithTimeout(q.r.Context(), changeMax)
	defer cancel()
	return w.encoders.Find(ctx, q, ref)
}

func (q *writeRequest) Registered(v schemas.Version) {
	q.audit(q.client, fmt.Sprintf("register version %d of subject %s with the ID %d", v.Version, clip(v.Subject), v.ID), nil)
}

func (q *writeRequest) Size() producer.Size      { return producer.Size{Memory: q.server.opts.Memory} }
func (q *writeRequest) Body() restproxy.Body     { return q.body }
func (q *writeRequest) ClusterID() string        { return q.Image().ClusterID() }
func (q *writeRequest) Closing() <-chan struct{} { return q.server.closing.Done() }

func (q *writeRequest) Recheck() error {
	if who := callerOf(q.r).login; who != nil && !who.valid() {
		return refuse(http.StatusUnauthorized, kafka.ErrSASLAuthenticationFailed.With("the login is no longer valid"))
	}
	_, err := q.server.writer(q.r)
	return err
}

func (q *writeRequest) Refused(err error) (status int, ok bool) {
	refused, ok := errors.AsType[*refusal](err)
	if !ok {
		return 0, false
	}
	if refused.status == http.StatusUnauthorized || refused.status == http.StatusForbidden {
		q.server.recordRefusal(q.r, err)
	}
	return refused.status, true
}

// countedBody applies the limits of bytes to a body while it is read, so that a slow client holds
// only what it has sent.
type countedBody struct {
	in   io.Reader
	all  *writes
	held int64
}

func (b *countedBody) Read(p []byte) (int, error) {
	n, err := b.in.Read(p)
	b.held += int64(n)
	switch all := b.all.bytes.Add(int64(n)); {
	case b.held > b.all.bodyMax:
		return 0, b.all.errBodyTooLarge()
	case all > b.all.bytesMax && n > 0:
		return 0, refuse(http.StatusServiceUnavailable, kafka.ErrBrokerNotAvailable.With(
			"requests with %d MiB of records are in progress; retry in a second", b.all.bytesMax>>20))
	}
	return n, err
}

// Release stops counting what has been read so far.
func (b *countedBody) Release() {
	b.all.bytes.Add(-b.held)
	b.held = 0
}

func (w *writes) errBodyTooLarge() error {
	return refuse(http.StatusRequestEntityTooLarge, kafka.ErrMessageTooLarge.With(
		"the body is larger than %d MiB; send its records in several requests", w.bodyMax>>20))
}

// proxy is the handler of a route of the REST Proxy that produces records.
func proxy(serve func(http.ResponseWriter, *http.Request, restproxy.Client)) func(*Server) http.HandlerFunc {
	return writing(func(q *writeRequest) { serve(q.w, q.r, q) })
}

// proxyRead is the handler of a route of the REST Proxy that reveals only the cluster's ID. A
// right on any topic is enough.
func proxyRead(serve func(w http.ResponseWriter, r *http.Request, clusterID string)) ownRights {
	return func(s *Server) http.HandlerFunc {
		return s.inTime(s.identified(func(w http.ResponseWriter, r *http.Request) {
			if c := s.opened(w); c != nil {
				serve(w, r, c.Metadata.Image().ClusterID())
			}
		}))
	}
}

func noProxyRoute(w http.ResponseWriter, r *http.Request) {
	fail(w, http.StatusNotFound, "there is no %s %s: of the REST Proxy, chronik has the routes that produce; "+
		"see docs/features/http-records.md", r.Method, clip(r.URL.Path))
}

// proxyWriter marks the response to a client of the REST Proxy, so that reply encodes errors in
// Confluent's format.
type proxyWriter struct{ http.ResponseWriter }

// Unwrap returns the underlying writer, so that http.ResponseController can set deadlines.
func (w proxyWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
