package recordapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/erase"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/restproxy"
	"chronik/internal/node/http/subjectapi"
	"chronik/internal/node/http/web"
	"chronik/internal/node/records"
	"chronik/internal/views/search"
)

// API serves the routes.
type API struct {
	*web.Node
	Records *records.Service
	Search  *search.Service
	Schemas *schemas.Service
	Bounds  *bounds.Finder
	Erase   *erase.Service

	followers streamCounts
	writes    writes
}

// Feature returns the routes and the metrics.
func (a *API) Feature() web.Feature {
	pages := web.Pool{Name: "pages", Size: a.Memory.Count(pagesMax, 4)}
	exports := web.Pool{Name: "exports", Size: a.Memory.Count(exportsMax, 2)}
	searching := func(pattern string, trace bool) web.Route {
		return web.Route{Pattern: pattern, Access: web.KafkaLogin, Purpose: web.ReadingRecords,
			Handle: func(r *web.Request) (any, error) { return a.search(r, trace) }}
	}
	a.writes.init(a.Memory)
	return web.Feature{Metrics: a.collect, Dialect: proxyDialect(), Routes: append([]web.Route{
		a.read("GET /v1/topics/{topic}/records", pages, PageParameters, (*recordsRequest).page),
		a.read("GET /v1/topics/{topic}/records/{partition}/{offset}", pages, RecordParameters, (*recordsRequest).one),
		a.read("GET /v1/topics/{topic}/records/{partition}/{offset}/{part}", pages, "isolation", (*recordsRequest).raw),
		a.read("GET /v1/topics/{topic}/stream", web.Pool{}, StreamParameters, (*recordsRequest).stream),
		a.read("GET /v1/topics/{topic}/export", exports, ExportParameters, (*recordsRequest).export),
		a.exact("GET /v1/topics/{topic}/count", web.Pool{}, CountParameters, (*exactRequest).count),
		a.exact("GET /v1/topics/{topic}/latest", web.Pool{}, LatestParameters, (*exactRequest).latest),
		a.exact("GET /v1/topics/{topic}/latest/export", exports, LatestExportParameters, (*exactRequest).exportLatest),
		searching("GET /v1/search", false),
		searching("GET /v1/trace", true),
		a.write("POST /v1/topics/{topic}/records", postRecords),
		{Pattern: "POST /v1/topics/{topic}/copy", Access: web.Modify, Pool: web.Changes, Handle: a.copyRecords,
			Needs: []web.Need{web.OnTopic(acl.Read), web.OnAny(acl.Write, acl.Topic)}},

		a.proxyWrite("POST /topics/{topic}", restproxy.ProduceV2),
		a.proxyWrite("POST /topics/{topic}/partitions/{partition}", restproxy.ProduceV2),
		a.proxyWrite("POST /v3/clusters/{cluster}/topics/{topic}/records", restproxy.ProduceV3),
		a.proxyWrite("POST /v3/clusters/{cluster}/topics/{topic}/records:batch", restproxy.ProduceBatch),
		web.Filtered("GET /topics", a.proxyTopics),
		web.Filtered("GET /topics/{topic}", a.proxyTopic).Needing(web.OnTopic(acl.Describe)),
		{Pattern: "GET /v3/clusters", Access: web.PerResource, Stage: web.MetadataOpen, Handle: a.proxyClusters},
		{Pattern: "GET /v3/clusters/{cluster}", Access: web.PerResource, Stage: web.MetadataOpen, Handle: a.proxyClusters},
		{Pattern: "/v3/", Stage: web.Listening, Handle: noProxyRoute},
	}, a.erasureRoutes()...)}
}

const (
	pagesMax   = 16 // maximum concurrent reads of records, not counting streams and exports
	exportsMax = 4  // maximum concurrent exports
)

// recordsRequest is an accepted request to read the records of a topic.
type recordsRequest struct {
	*API
	*web.Request
	*recordsQuery
	topic  *metadata.Topic
	reader *records.Reader
}

// read returns a route that reads records and takes the given parameters. serve writes a response,
// or returns an error before it has written anything.
func (a *API) read(pattern string, pool web.Pool, parameters string, serve func(*recordsRequest, context.Context) error) web.Route {
	return web.Route{Pattern: pattern, Access: web.KafkaLogin, Purpose: web.ReadingRecords, Pool: pool,
		Needs: []web.Need{web.OnTopic(acl.Read)},
		Handle: func(r *web.Request) (any, error) {
			r.ClearDeadlines()
			q, err := a.accept(r, parameters)
			if err == nil {
				defer q.reader.Release()
				err = serve(q, r.Context())
			}
			if err == nil {
				return nil, nil
			}
			return nil, readFailure(err)
		}}
}

func (a *API) accept(r *web.Request, parameters string) (*recordsRequest, error) {
	t, err := a.readable(r.Context(), r.Client, r.PathValue("topic"))
	if err != nil {
		return nil, err
	}
	query, err := parseRecordsQuery(r.URL.RawQuery, parameters, t, a.Now())
	if err != nil {
		return nil, err
	}
	if err := a.checkReach(r.Context(), t, query.offset); err != nil {
		return nil, web.RefuseField("offset", "%v", err)
	}
	r.While(func() bool { return r.Client.May(acl.Read, acl.Topic, t.Name) })
	reader := a.ReaderOf(r.Client, t)
	reader.Uncommitted, reader.Cut = query.uncommitted, query.cut
	reader.Decoders, reader.ToEnd = query.decoders, query.toEnd
	reader.Gone = r.Context().Done()
	return &recordsRequest{API: a, Request: r, recordsQuery: query, topic: t, reader: reader}, nil
}

// checkReach refuses an offset far beyond all partitions of a topic, if their ends are known.
func (a *API) checkReach(ctx context.Context, t *metadata.Topic, offset kafka.Offset) error {
	position, end := api.Position{Kind: api.AtOffset, N: int64(offset)}, kafka.Offset(0)
	if position.CheckReach(0, false, a.Now()) == nil { // the offset is not too far even for empty logs
		return nil
	}
	var ids []kafka.TopicPartition
	for p := range t.Partitions.All() {
		ids = append(ids, t.TopicPartition(p.Index))
	}
	found := a.Bounds.AtLeaders(ctx, ids)
	if len(found) < len(ids) {
		return nil
	}
	for _, b := range found {
		end = max(end, b.End)
	}
	// Replace the error of CheckReach: it suggests a syntax that this parameter does not accept.
	if position.CheckReach(end, false, a.Now()) != nil {
		return fmt.Errorf("the offset is far beyond the end, which is at %d; for a time, use since", end)
	}
	return nil
}

// readable returns a topic that the client may read.
func (a *API) readable(ctx context.Context, who web.Client, name string) (*metadata.Topic, error) {
	if err := who.Require(acl.Read, acl.Topic, name); err != nil {
		return nil, err
	}
	if a.Metadata.Image().Topic(name) == nil {
		// A Metadata request waits for a topic that was created through another node a moment ago.
		ask := kmsg.NewPtrMetadataRequest()
		ask.Topics, ask.AllowAutoTopicCreation = []kmsg.MetadataRequestTopic{{Topic: &name}}, false
		if _, err := who.Call(ctx, a.NodeID, ask); err != nil {
			return nil, err
		}
	}
	t, err := web.FindTopic(a.Metadata.Image(), name)
	if err != nil {
		return nil, err
	}
	return t, nil
}

// ReaderOf returns a reader of a topic with a client's permissions.
func (a *API) ReaderOf(who web.Client, t *metadata.Topic) *records.Reader {
	topic := records.Topic{
		Name: t.Name, ID: t.ID,
		Partitions: func() int32 {
			if now := a.Metadata.Image().TopicByID(t.ID); now != nil {
				return int32(now.Partitions.Len())
			}
			return 0
		},
		Leader: func(partition int32) kafka.BrokerID {
			if p := a.Metadata.Image().Partition(t.TopicPartition(partition)); p != nil {
				return p.Leader
			}
			return kafka.NoLeader
		},
		LeaderEpoch: func(partition int32) kafka.LeaderEpoch {
			if p := a.Metadata.Image().Partition(t.TopicPartition(partition)); p != nil {
				return p.LeaderEpoch
			}
			return kafka.NoLeaderEpoch
		},
		Call: who.Call,
	}
	if a.Kafka.Authorizer != nil {
		sees := subjectapi.Sees(who)
		topic.SeesSchema = func(ctx context.Context, subject string, id serde.ID) (bool, error) {
			return a.Schemas.Visible(ctx, subject, id, sees)
		}
	}
	return a.Records.Reader(topic)
}

// readFailure returns the refusal for an error of a reader.
func readFailure(err error) error {
	if own, ok := errors.AsType[*web.Refusal](err); ok && own.Unwrap() == nil {
		return own
	}
	status, code := http.StatusServiceUnavailable, kafka.ErrBrokerNotAvailable
	errors.As(err, &code)
	switch _, absent := errors.AsType[*records.AbsentError](err); {
	case absent:
		status, code = http.StatusNotFound, kafka.ErrOffsetOutOfRange
	case errors.Is(err, records.ErrDeleted):
		status, code = http.StatusNotFound, kafka.ErrUnknownTopicOrPartition
	case errors.Is(err, kafka.ErrTopicAuthorizationFailed):
		return kafka.ErrTopicAuthorizationFailed.With("%v", err) // the leader has already audited the refusal
	case errors.Is(err, kafka.ErrThrottlingQuotaExceeded):
		status = http.StatusTooManyRequests
	case errors.Is(err, kafka.ErrMessageTooLarge):
		status = http.StatusBadRequest
	case errors.Is(err, kafka.ErrCorruptMessage), errors.Is(err, kafka.ErrInvalidRecord):
		status = http.StatusInternalServerError
	case errors.Is(err, context.DeadlineExceeded):
		status, code = http.StatusGatewayTimeout, kafka.ErrRequestTimedOut
	}
	return web.Refuse(status, code.With("%v", err))
}

func (q *recordsRequest) page(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, q.timeout)
	defer cancel()
	g, err := q.rangeOf(q.topic, q.order == "newest" || q.order == "" && !q.hasStart())
	if err != nil {
		return err
	}
	if q.order != "" && g.Newest != (q.order == "newest") {
		return web.RefuseField("order", "the cursor has the other order")
	}
	limits := records.Limits{Records: pageRecords, Bytes: min(q.maxBytes, int(q.Memory.Scale(pageBytesMax)))}
	if q.limit > pageRecordsMax {
		return web.RefuseField("limit", "want 1 to %d", pageRecordsMax)
	} else if q.limit > 0 {
		limits.Records = int(q.limit)
	}
	asked := *g
	asked.Spans = slices.Clone(g.Spans) // the page changes them
	var warnings []string
	var warning contain.Group
	warning.Go(func() { warnings = q.reader.Warnings(ctx, asked) }) // meanwhile, so that a missing leader delays the page only once
	view, err := q.reader.Page(ctx, g, limits)
	if err != nil {
		return err
	}
	warning.Wait()
	view.Warnings = warnings
	return q.replyJSON(view)
}

// at calls visit with the record that the path names.
func (q *recordsRequest) at(ctx context.Context, visit func(partition int32, v *record.View)) error {
	partition, err := partitionIn(q.topic, q.PathValue("partition"))
	if err != nil {
		return err
	}
	offset, err := parseOffset(q.PathValue("offset"))
	if err != nil {
		return web.RefuseField("offset", "%v", err)
	}
	ctx, cancel := context.WithTimeout(ctx, q.timeout)
	defer cancel()
	return q.reader.One(ctx, partition, offset, func(v *record.View) { visit(partition, v) })
}

func (q *recordsRequest) one(ctx context.Context) error {
	var found api.Record
	if err := q.at(ctx, func(p int32, v *record.View) { found, _ = q.reader.Describe(ctx, p, v) }); err != nil {
		return err
	}
	return q.replyJSON(found)
}

// raw responds with the bytes of a key or value, or with 204 for null.
func (q *recordsRequest) raw(ctx context.Context) error {
	part := q.PathValue("part")
	if part != "key" && part != "value" {
		return web.RefuseField("part", "want key or value")
	}
	q.reader.InPlace = true
	return q.at(ctx, func(partition int32, v *record.View) {
		data := v.Value
		if part == "key" {
			data = v.Key
		}
		if data == nil {
			q.begin("")
			q.W.WriteHeader(http.StatusNoContent)
			return
		}
		q.attach(fmt.Sprintf("%s-%d-%d-%s.bin", q.topic.Name, partition, v.Offset, part))
		q.replyBytes("application/octet-stream", data)
	})
}

// replyJSON responds with compact JSON. Indenting would multiply the size of deeply nested values.
func (q *recordsRequest) replyJSON(v any) error {
	var body bytes.Buffer
	if err := jsonLines(&body).Encode(v); err != nil {
		return web.Refuse(http.StatusInternalServerError, kafka.ErrUnknownServerError.With("encode the response: %v", err))
	}
	q.replyBytes("application/json", body.Bytes())
	return nil
}

func jsonLines(to *bytes.Buffer) *json.Encoder {
	e := json.NewEncoder(to)
	e.SetEscapeHTML(false) // so that people and grep find <, > and &
	return e
}

func (q *recordsRequest) replyBytes(contentType string, body []byte) {
	q.begin(contentType)
	q.W.Header().Set("Content-Length", strconv.Itoa(len(body)))
	_, _ = q.W.Write(body) // an error means that the client has disconnected
}

// begin sets the headers of a response with records, so that no browser renders their content as a
// web page.
func (q *recordsRequest) begin(contentType string) {
	q.RestartDeadline()
	if contentType != "" {
		q.W.Header().Set("Content-Type", contentType)
	}
	q.W.Header().Set("Cache-Control", "no-store")
	q.W.Header().Set("X-Content-Type-Options", "nosniff")
}

func (q *recordsRequest) attach(name string) {
	q.W.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name}))
}
