package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/records"
)

const (
	pagesMax   = 16 // reads of records in progress, without streams and exports
	exportsMax = 4  // exports in progress
)

// recordsRequest is an accepted request to read the records of a topic.
type recordsRequest struct {
	*recordsQuery
	server *Server
	client *kafkaapi.Conn
	w      http.ResponseWriter
	http   *http.Request
	topic  *metadata.Topic
	reader *records.Reader
}

// serveRecords writes a response, or returns an error before it has written anything.
type serveRecords func(*recordsRequest, context.Context) error

// readRecords is the handler of a route that reads records and takes the given parameters.
func readRecords(parameters string, serve serveRecords) ownRights {
	return func(s *Server) http.HandlerFunc { return s.limitedLogins(s.pages, s.withRecords(parameters, serve)) }
}

// exportRecords is like readRecords, for a response that takes long.
func exportRecords(parameters string, serve serveRecords) ownRights {
	return func(s *Server) http.HandlerFunc { return s.limitedLogins(s.exports, s.withRecords(parameters, serve)) }
}

// streamRecords is like readRecords; serve counts itself among the event streams.
func streamRecords(parameters string, serve serveRecords) ownRights {
	return func(s *Server) http.HandlerFunc { return s.inTime(s.withRecords(parameters, serve)) }
}

func (s *Server) withRecords(parameters string, serve serveRecords) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		c := s.runs(w)
		if c == nil {
			return
		}
		control := http.NewResponseController(w)
		_ = control.SetReadDeadline(time.Time{}) // a read deadline would end the request
		_ = control.SetWriteDeadline(time.Time{})
		q, err := s.acceptRecords(c, w, r, parameters)
		if err == nil {
			err = serve(q, r.Context())
		}
		if err == nil {
			return
		}
		_ = control.SetWriteDeadline(time.Now().Add(s.answerMax))
		if err = readFailure(err); refusalOf(err).status == http.StatusServiceUnavailable {
			w.Header().Set("Retry-After", "1")
		}
		s.refuseClient(w, r, err)
	}
}

func (s *Server) acceptRecords(
	c *Components, w http.ResponseWriter, r *http.Request, parameters string,
) (*recordsRequest, error) {
	who, err := s.searcher(r)
	if err != nil {
		return nil, err
	}
	t, err := c.readable(r.Context(), who, r.PathValue("topic"))
	if err != nil {
		return nil, err
	}
	query, err := parseRecordsQuery(r.URL.RawQuery, parameters, t, c.Now())
	if err != nil {
		return nil, err
	}
	if err := c.checkReach(r.Context(), t, query.offset); err != nil {
		return nil, refuseField("offset", "%v", err)
	}
	callerOf(r).while(func() bool { return c.API.CheckAccess(who, acl.Read, acl.Topic, t.Name) == nil })
	reader := c.readerOf(who, t)
	reader.Uncommitted, reader.Cut = query.uncommitted, query.cut
	return &recordsRequest{recordsQuery: query, server: s, client: who, w: w, http: r, topic: t, reader: reader}, nil
}

// checkReach refuses an offset far beyond all partitions of a topic, if their ends are known.
func (c *Components) checkReach(ctx context.Context, t *metadata.Topic, offset kafka.Offset) error {
	position, end := api.Position{Kind: api.AtOffset, N: int64(offset)}, kafka.Offset(0)
	if position.CheckReach(0, false, c.Now()) == nil { // not even beyond empty logs
		return nil
	}
	var ids []kafka.TopicPartition
	for p := range t.Partitions.All() {
		ids = append(ids, t.TopicPartition(p.Index))
	}
	found := c.Bounds.AtLeaders(ctx, ids)
	if len(found) < len(ids) {
		return nil
	}
	for _, b := range found {
		end = max(end, b.End)
	}
	if position.CheckReach(end, false, c.Now()) != nil { // whose advice is for a position
		return fmt.Errorf("the offset is far beyond the end, which is at %d; for a time, use since", end)
	}
	return nil
}

// readable returns a topic that the client may read.
func (c *Components) readable(ctx context.Context, who *kafkaapi.Conn, name string) (*metadata.Topic, error) {
	if err := c.checkAccess(who, acl.Read, acl.Topic, name); err != nil {
		return nil, err
	}
	if c.Metadata.Image().Topic(name) == nil {
		// A Metadata request waits for a topic that was created through another node a moment ago.
		ask := kmsg.NewPtrMetadataRequest()
		ask.Topics, ask.AllowAutoTopicCreation = []kmsg.MetadataRequestTopic{{Topic: &name}}, false
		if _, err := c.callOn(ctx, c.NodeID, who, ask); err != nil {
			return nil, err
		}
	}
	t, err := findTopic(c.Metadata.Image(), name)
	if err != nil {
		return nil, refuse(http.StatusNotFound, kafka.ErrUnknownTopicOrPartition.With("%v", err))
	}
	return t, nil
}

func (c *Components) readerOf(who *kafkaapi.Conn, t *metadata.Topic) *records.Reader {
	topic := records.Topic{
		Name: t.Name, ID: t.ID,
		Partitions: func() int32 {
			if now := c.Metadata.Image().TopicByID(t.ID); now != nil {
				return int32(now.Partitions.Len())
			}
			return 0
		},
		Leader: func(partition int32) kafka.BrokerID {
			if p := c.Metadata.Image().Partition(t.TopicPartition(partition)); p != nil {
				return p.Leader
			}
			return kafka.NoLeader
		},
		Call: func(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
			return c.callOn(ctx, node, who, req)
		},
	}
	if c.API.Authorizer != nil {
		sees := c.seesSubject(who)
		topic.SeesSchema = func(ctx context.Context, subject string, id serde.ID) (bool, error) {
			return c.Schemas.Visible(ctx, subject, id, sees)
		}
	}
	return c.Records.Reader(topic)
}

// readFailure returns the refusal for an error of a reader.
func readFailure(err error) error {
	if own, ok := errors.AsType[*refusal](err); ok && own.cause == nil {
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
		return kafka.ErrTopicAuthorizationFailed.With("%v", err) // the leader has audited it
	case errors.Is(err, kafka.ErrThrottlingQuotaExceeded):
		status = http.StatusTooManyRequests
	case errors.Is(err, kafka.ErrCorruptMessage), errors.Is(err, kafka.ErrInvalidRecord):
		status = http.StatusInternalServerError
	case errors.Is(err, context.DeadlineExceeded):
		status, code = http.StatusGatewayTimeout, kafka.ErrRequestTimedOut
	}
	return refuse(status, code.With("%v", err))
}

func (q *recordsRequest) page(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, q.timeout)
	defer cancel()
	g, err := q.rangeOf(q.topic, q.order == "newest" || q.order == "" && !q.hasStart())
	if err != nil {
		return err
	}
	if q.order != "" && g.Newest != (q.order == "newest") {
		return refuseField("order", "the cursor has the other order")
	}
	limits := records.Limits{Records: pageRecords, Bytes: min(q.maxBytes, int(q.server.opts.Memory.Scale(pageBytesMax)))}
	if q.limit > pageRecordsMax {
		return refuseField("limit", "want 1 to %d", pageRecordsMax)
	} else if q.limit > 0 {
		limits.Records = int(q.limit)
	}
	view, err := q.reader.Page(ctx, g, limits)
	if err != nil {
		return err
	}
	return q.replyJSON(view)
}

// at calls visit with the record that the path names.
func (q *recordsRequest) at(ctx context.Context, visit func(partition int32, v *record.View)) error {
	partition, err := partitionIn(q.topic, q.http.PathValue("partition"))
	if err != nil {
		return err
	}
	offset, err := parseOffset(q.http.PathValue("offset"))
	if err != nil {
		return refuseField("offset", "%v", err)
	}
	ctx, cancel := context.WithTimeout(ctx, q.timeout)
	defer cancel()
	return q.reader.One(ctx, partition, offset, func(v *record.View) { visit(partition, v) })
}

func (q *recordsRequest) one(ctx context.Context) error {
	var found api.Record
	if err := q.at(ctx, func(p int32, v *record.View) { found = q.reader.Describe(ctx, p, v) }); err != nil {
		return err
	}
	return q.replyJSON(found)
}

// raw responds with the bytes of a key or value, or with 204 for null.
func (q *recordsRequest) raw(ctx context.Context) error {
	part := q.http.PathValue("part")
	if part != "key" && part != "value" {
		return refuseField("part", "want key or value")
	}
	return q.at(ctx, func(partition int32, v *record.View) {
		data := v.Value
		if part == "key" {
			data = v.Key
		}
		if data == nil {
			q.begin("")
			q.w.WriteHeader(http.StatusNoContent)
			return
		}
		q.attach(fmt.Sprintf("%s-%d-%d-%s.bin", q.topic.Name, partition, v.Offset, part))
		q.replyBytes("application/octet-stream", data)
	})
}

// replyJSON does not indent: that would multiply the size of deeply nested values.
func (q *recordsRequest) replyJSON(v any) error {
	var body bytes.Buffer
	if err := jsonLines(&body).Encode(v); err != nil {
		return refuse(http.StatusInternalServerError, kafka.ErrUnknownServerError.With("encode the response: %v", err))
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
	q.w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	_, _ = q.w.Write(body) // an error means that the client has disconnected
}

// begin sets the headers of a response with records, which no browser may take for a page.
func (q *recordsRequest) begin(contentType string) {
	_ = http.NewResponseController(q.w).SetWriteDeadline(time.Now().Add(q.server.answerMax))
	if contentType != "" {
		q.w.Header().Set("Content-Type", contentType)
	}
	q.w.Header().Set("Cache-Control", "no-store")
	q.w.Header().Set("X-Content-Type-Options", "nosniff")
}

func (q *recordsRequest) attach(name string) {
	q.w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name}))
}
