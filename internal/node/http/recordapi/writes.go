package recordapi

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/record"
	"chronik/internal/base/wall"
	"chronik/internal/coord/schemas"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/restproxy"
	"chronik/internal/node/http/web"
	"chronik/internal/node/producer"
	"chronik/internal/node/records"
)

const (
	writesMax       = 128      // maximum concurrent requests
	writeBytesMax   = 16 << 20 // maximum size of a body, or of one record of a stream
	writingBytesMax = 64 << 20 // maximum size of all bodies in progress
)

// writes is the state of the routes that produce records.
type writes struct {
	bytes    atomic.Int64 // bytes read so far from the bodies of requests in progress
	bytesMax int64        // writingBytesMax, scaled to the node's memory limit
	bodyMax  int64        // writeBytesMax, scaled to the node's memory limit
	built    *builtMemory
	producer producer.Producer

	once     sync.Once
	encoders *producer.Encoders
}

func (w *writes) init(limit memory.Limit) {
	w.producer.Clock = clock.System{}
	w.bytesMax = limit.Scale(writingBytesMax)
	w.built = newBuiltMemory(limit)
	w.bodyMax = min(writeBytesMax, w.bytesMax/2)
}

// writeRequest is a request of a client that may write to the topic in its path. It implements
// restproxy.Client.
type writeRequest struct {
	*API
	r     *web.Request
	body  *countedBody
	built *builtClaim
}

// write returns a route that produces records.
func (a *API) write(pattern string, serve func(*writeRequest) (any, error)) web.Route {
	pool := web.Pool{Name: "writes", Size: a.Memory.Count(writesMax, 32)}
	needs := []web.Need{web.OnTopic(acl.Write)}
	return web.Route{Pattern: pattern, Access: web.Modify, Pool: pool, Needs: needs, Handle: func(r *web.Request) (any, error) {
		if r.ContentLength > a.writes.bodyMax {
			return nil, a.writes.errBodyTooLarge()
		}
		if coding := r.Header.Get("Content-Encoding"); coding != "" && coding != "identity" {
			return nil, web.Refuse(http.StatusUnsupportedMediaType, kafka.ErrInvalidRequest.With(
				"the node does not decode the Content-Encoding %q: send the body without it", web.Clip(coding)))
		}
		body := &countedBody{in: r.Body, all: &a.writes}
		defer body.Release()
		built := &builtClaim{from: a.writes.built}
		defer built.Release()
		return serve(&writeRequest{a, r, body, built})
	}}
}

func (q *writeRequest) Produce(req producer.Request) ([]producer.Result, error) {
	defer q.r.RestartDeadline()
	results, err := q.writes.producer.Produce(q.r.Context(), q.r.Client, req)
	if warnings := q.warningsOf(req.Topic, results); warnings != nil {
		q.r.W.Header()[api.WarningHeader] = warnings // the REST Proxy's bodies have no field for them
	}
	return results, err
}

// warningsOf returns the warnings about the accepted records.
func (a *API) warningsOf(topic string, results []producer.Result) []string {
	warnings, duplicates := a.timestampWarnings(topic, results), int64(0)
	for _, r := range results {
		if r.Duplicate {
			duplicates++
		}
	}
	if duplicates > 0 {
		warnings = append(warnings, producer.DuplicatesNote(duplicates, int64(len(results))))
	}
	return warnings
}

// timestampWarnings returns at most one warning of each kind about the accepted records.
func (a *API) timestampWarnings(topic string, results []producer.Result) (warnings []string) {
	oldest := int64(math.MaxInt64)
	for _, r := range results {
		if r.Err != nil || r.Duplicate || r.Timestamp < 0 {
			continue
		}
		oldest = min(oldest, r.Timestamp)
		if warnings != nil {
			continue
		}
		if text := producer.SecondsWarning(r.Timestamp); text != "" {
			warnings = append(warnings, text)
		}
	}
	now := wall.Confirmed(a.Kafka.Clock)
	if now.UnixMilli()-oldest < time.Second.Milliseconds() { // the usual case needs no settings
		return warnings
	}
	var overrides map[string]string
	if t := a.Metadata.Image().Topic(topic); t != nil {
		overrides = t.Config
	}
	settings, _ := a.Kafka.Config.Load().ResolveTopic(overrides) // errors were reported when they were set
	if producer.Expires(oldest, producer.RetentionOf(&settings), now) {
		warnings = append(warnings, producer.ExpiryWarning(topic, oldest))
	}
	return warnings
}

func (q *writeRequest) Encoder(ref producer.SchemaRef) (*producer.Encoder, error) {
	if q.Kafka.Static.Schemas == "" && !schemas.Exists(q.Metadata.Image()) {
		return nil, schemas.SubjectNotFound.With("The cluster has no schema registry: set the broker key schemas.")
	}
	w := &q.writes
	w.once.Do(func() { w.encoders = producer.NewEncoders(q.Schemas, clock.System{}) })
	ctx, cancel := context.WithTimeout(q.r.Context(), web.ChangeMax)
	defer cancel()
	e, err := w.encoders.Find(ctx, registrant{q.r.Client}, ref)
	if err == nil {
		e.Until(q.r.Context().Done())
	}
	return e, err
}

// registrant is a client whose new schemas go to the audit log.
type registrant struct{ web.Client }

func (c registrant) Registered(v schemas.Version) {
	c.Audit(fmt.Sprintf("register version %d of subject %s with the ID %d", v.Version, web.Clip(v.Subject), v.ID), nil)
}

func (q *writeRequest) Size() producer.Size { return producer.Size{Memory: q.Memory, Claim: q.built} }

func (q *writeRequest) Body() restproxy.Body          { return q.body }
func (q *writeRequest) ClusterID() string             { return q.Metadata.Image().ClusterID() }
func (q *writeRequest) Closing() <-chan struct{}      { return q.Node.Closing().Done() }
func (q *writeRequest) Timestamp() time.Time          { return wall.Now(q.Kafka.Clock) }
func (q *writeRequest) Recheck() error                { return q.r.Recheck() }
func (q *writeRequest) Refused(err error) (int, bool) { return q.r.Refused(err) }

// countedBody charges a request's body to the memory limits while it is read, so that a slow client
// holds only as much as it has sent.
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
		return 0, web.Refuse(http.StatusServiceUnavailable, kafka.ErrBrokerNotAvailable.With(
			"requests with %d MiB of records are in progress; retry in a second", b.all.bytesMax>>20))
	}
	return n, err
}

// Release stops counting what has been read so far.
func (b *countedBody) Release() {
	b.all.bytes.Add(-b.held)
	b.held = 0
}

func refuseSize(format string, args ...any) error {
	return web.Refuse(http.StatusRequestEntityTooLarge, kafka.ErrMessageTooLarge.With(format, args...))
}

func (w *writes) errBodyTooLarge() error {
	return refuseSize("the body is larger than %d MiB; send its records in several requests", w.bodyMax>>20)
}

func proxyDialect() *web.Dialect {
	problem := func(status int, message string) any { return restproxy.Refusal(status, message) }
	return &web.Dialect{Serves: restproxy.Serves, Problem: problem, Normalize: restproxy.WithoutSlash}
}

// proxyWrite returns a route of the REST Proxy that produces records.
func (a *API) proxyWrite(pattern string, serve func(http.ResponseWriter, *http.Request, restproxy.Client)) web.Route {
	return a.write(pattern, func(q *writeRequest) (any, error) {
		serve(q.r.W, q.r.Request, q)
		return nil, nil
	})
}

// proxyClusters serves the REST Proxy's description of the cluster. It reveals only the cluster's
// ID, so a permission on any topic is enough.
func (a *API) proxyClusters(r *web.Request) (any, error) {
	restproxy.Clusters(r.W, r.Request, a.Metadata.Image().ClusterID())
	return nil, nil
}

func (a *API) proxyTopics(r *web.Request) (any, error) {
	restproxy.Topics(r.W, a.Metadata.Image(), r.Describable(acl.Topic))
	return nil, nil
}

func (a *API) proxyTopic(r *web.Request) (any, error) {
	img := a.Metadata.Image()
	topic := img.Topic(r.PathValue("topic"))
	var settings []config.Entry
	if topic != nil && r.Permissions(acl.Topic)(acl.DescribeConfigs, topic.Name) {
		settings = a.Kafka.TopicConfig(img, topic)
	}
	restproxy.Topic(r.W, topic, settings)
	return nil, nil
}

func noProxyRoute(r *web.Request) (any, error) {
	return nil, web.Errorf(http.StatusNotFound, "there is no %s %s: chronik supports only the REST Proxy's routes for producing; "+
		"see docs/features/http-records.md", r.Method, web.Clip(r.URL.Path))
}

// The limits of a copy, which is read completely before anything is written.
const (
	copyRecordsMax = 10_000
	copyBytesMax   = 16 << 20
)

func (a *API) copyRecords(r *web.Request) (any, error) {
	var body api.CopyRequest
	var view api.CopyView
	err := r.Accept(&body)
	if err == nil && r.Client.Principal == auth.Anonymous {
		err = r.CheckKafkaLogin(web.ReadingRecords) // a copy reads records, which anonymous clients may not be allowed to do
	}
	if err != nil {
		return nil, err
	}
	req, originals, err := a.readCopies(r.Context(), r, &body, &view)
	if err != nil {
		return nil, err
	}
	req.Partitioner, req.Copies = producer.Partitioner(body.Partitioner), true
	warnings := choosePartitioner(r, &req)
	results, err := a.writes.producer.Produce(r.Context(), r.Client, req)
	if _, ok := errors.AsType[*producer.PartitionError](err); ok {
		return nil, web.RefuseField("to_partition", "%s", *kafka.Message(err))
	} else if producer.Retriable(err) {
		return nil, readFailure(err)
	} else if err != nil {
		return nil, err
	}
	status, produced := producedView(results, r.DryRun)
	r.Status, view.DryRun, view.Error, view.Code = status, r.DryRun, produced.Error, produced.Code
	view.Warnings = append(warnings, a.timestampWarnings(req.Topic, results)...)
	view.First, view.Last = &originals[0], &originals[len(originals)-1]
	for i, result := range results {
		if result.Err != nil {
			continue
		}
		if view.Records++; !r.DryRun {
			view.Copies = append(view.Copies,
				api.CopiedRecord{Original: originals[i], Partition: result.Partition, Offset: result.Offset})
		}
	}
	return view, nil
}

// spanOf checks the body of a copy, and returns its offsets.
func spanOf(body *api.CopyRequest) (records.Span, error) {
	switch {
	case body.To == "":
		return records.Span{}, web.RefuseField("to", "want the topic that gets the copies")
	case body.Partition == nil:
		return records.Span{}, web.RefuseField("partition", "want the partition of the records")
	case body.Offset == nil || *body.Offset < 0 || *body.Offset == math.MaxInt64:
		return records.Span{}, web.RefuseField("offset", "want the offset of the first record")
	case body.EndOffset != nil && *body.EndOffset <= *body.Offset:
		return records.Span{}, web.RefuseField("end_offset", "want an offset above the first one")
	case body.ToPartition != nil && *body.ToPartition < 0:
		return records.Span{}, web.RefuseField("to_partition", "want 0 or more")
	case body.Partitioner != "" && !producer.Partitioner(body.Partitioner).Valid():
		return records.Span{}, web.RefuseField("partitioner", "%s", producer.WantPartitioner)
	}
	span := records.Span{Partition: *body.Partition, From: kafka.Offset(*body.Offset), To: kafka.Offset(*body.Offset + 1)}
	if body.EndOffset != nil {
		span.To = kafka.Offset(*body.EndOffset)
	}
	return span, nil
}

// readCopies returns the request that writes the copies, and the offsets of their originals.
func (a *API) readCopies(
	ctx context.Context, r *web.Request, body *api.CopyRequest, view *api.CopyView,
) (req producer.Request, originals []kafka.Offset, err error) {
	ctx, cancel := context.WithTimeout(ctx, web.ChangeMax)
	defer cancel()
	t, err := a.readable(ctx, r.Client, r.PathValue("topic"))
	if err != nil {
		return req, nil, err
	}
	span, err := spanOf(body)
	if err == nil {
		err = r.Client.Require(acl.Write, acl.Topic, body.To)
	}
	if err == nil {
		_, err = partitionIn(t, strconv.Itoa(int(span.Partition)))
	}
	if err != nil {
		return req, nil, err
	}
	req, now := producer.Request{Topic: body.To, DryRun: r.DryRun}, wall.Now(a.Kafka.Clock).UnixMilli()
	fits := func() bool { return len(originals) <= copyRecordsMax && view.Bytes <= copyBytesMax }
	g := &records.Range{Since: records.NoTime, Until: records.NoTime, Spans: []records.Span{span}}
	err = a.ReaderOf(r.Client, t).Each(ctx, g, func(_ int32, v *record.View) bool {
		copied, size := copyOf(v)
		if !body.KeepTimestamps {
			copied.Timestamp = now
		}
		if body.ToPartition != nil {
			copied.Partition = *body.ToPartition
		}
		req.Records, originals, view.Bytes = append(req.Records, copied), append(originals, v.Offset), view.Bytes+size
		return fits()
	})
	switch {
	case errors.Is(err, kafka.ErrMessageTooLarge):
		err = refuseSize("%v", err)
	case err != nil:
		err = readFailure(err)
	case len(originals) == 0:
		err = web.Refuse(http.StatusNotFound, kafka.ErrOffsetOutOfRange.With(
			"%s-%d has no committed record in the offsets %d to %d", t.Name, span.Partition, span.From, span.To-1))
	case !fits():
		err = refuseSize(
			"a copy has at most %d records and %d MiB, which is exceeded at offset %d; copy the range in parts, "+
				"or pipe chronik consume --format json into chronik produce --format json",
			copyRecordsMax, copyBytesMax>>20, originals[len(originals)-1])
	}
	return req, originals, err
}

// copyOf returns a deep copy of a record, and the size of its key, value and headers.
func copyOf(v *record.View) (r producer.Record, size int64) {
	r.Partition, r.Timestamp = producer.AnyPartition, v.Timestamp
	r.Key, r.Value, size = bytes.Clone(v.Key), bytes.Clone(v.Value), int64(len(v.Key)+len(v.Value))
	for name, value := range v.Headers() {
		r.Headers = append(r.Headers, record.Header{Key: string(name), Value: bytes.Clone(value)})
		size += int64(len(name) + len(value))
	}
	return r, size
}
