package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
)

const (
	streamsMax     = 32               // open event streams
	streamStallMax = 10 * time.Second // time within which a client must read the data sent to it
	keepAlive      = 15 * time.Second // interval of comments in a stream without events
)

func eventView(event metadata.Event) api.EventView {
	v := api.EventView{Offset: int64(event.Meta().Offset), Cause: event.Meta().Reason}
	partition := func(kind string, t *metadata.Topic, p *metadata.Partition) {
		v.Type, v.Topic, v.TopicID, v.Partition = kind, t.Name, t.ID.String(), new(partitionView(p))
	}
	broker := func(kind string, b *metadata.Broker) {
		v.Type, v.Broker, v.BrokerEpoch, v.Incarnation = kind, &b.ID, b.Epoch, fmt.Sprintf("%x", b.Incarnation)
	}
	switch e := event.(type) {
	case metadata.TopicCreated:
		v.Type, v.Topic, v.TopicID = "TopicCreated", e.Topic.Name, e.Topic.ID.String()
	case metadata.TopicDeleted:
		v.Type, v.Topic, v.TopicID = "TopicDeleted", e.Topic.Name, e.Topic.ID.String()
	case metadata.PartitionAssigned:
		partition("PartitionAssigned", e.Topic, e.Partition)
	case metadata.PartitionLeaderChanged:
		partition("PartitionLeaderChanged", e.Topic, e.Partition)
	case metadata.ISRUpdated:
		partition("ISRUpdated", e.Topic, e.Partition)
	case metadata.TierChanged:
		partition("TierChanged", e.Topic, e.Partition)
	case metadata.ConfigChanged:
		v.Type, v.Resource = "ConfigChanged", e.Resource.Name
		v.ResourceType = map[metadata.ResourceType]string{metadata.TopicResource: "topic", metadata.BrokerResource: "broker", metadata.GroupResource: "group",
			metadata.ClientMetricsResource: "client-metrics"}[e.Resource.Type]
	case metadata.BrokerRegistered:
		broker("BrokerRegistered", e.Broker)
	case metadata.BrokerFenced:
		broker("BrokerFenced", e.Broker)
	case metadata.BrokerUnfenced:
		broker("BrokerUnfenced", e.Broker)
	case metadata.BrokerStateChanged:
		broker("BrokerStateChanged", e.Broker)
	case metadata.BrokerRemoved:
		v.Type, v.Broker = "BrokerRemoved", &e.ID
	case metadata.LinkChanged:
		v.Type, v.ResourceType, v.Resource = "LinkChanged", "link", e.Link
	case metadata.SnapshotInstalled:
		v.Type, v.From = "SnapshotInstalled", new(int64(e.Old.Offset()))
	default:
		v.Type = fmt.Sprintf("%T", event)[len("metadata."):]
	}
	return v
}

// getEvents streams metadata events after the offset in Last-Event-ID or ?after=, or new events
// only. An offset may have several events; only the last event carries the SSE id, so that a client
// that is disconnected earlier receives all events of the offset again when it resumes.
func (s *Server) getEvents(w http.ResponseWriter, r *http.Request) {
	c := s.opened(w)
	if c == nil {
		return
	}
	after := c.Metadata.Image().Offset()
	if given := cmp.Or(r.Header.Get("Last-Event-ID"), r.URL.Query().Get("after")); given != "" {
		n, err := strconv.ParseInt(given, 10, 64)
		if err != nil || n < 0 {
			fail(w, http.StatusBadRequest, "after=%s is not a metadata offset", given)
			return
		}
		after = metadata.Offset(n)
	}
	ctx, out, end := s.stream(w, r)
	if out == nil {
		return
	}
	defer end()
	cursor := c.Metadata.Subscribe("events", after)
	defer cursor.Close()
	// The id lets a client that is disconnected before the first event resume from the same offset.
	if out.comment("connected\nid: "+strconv.FormatInt(int64(after), 10)) != nil {
		return
	}
	follow(ctx, cursor, after, out)
}

// stream starts a stream of server-sent events, which ends with ctx. If there are too many streams,
// stream responds with 503 and returns no writer.
func (s *Server) stream(w http.ResponseWriter, r *http.Request) (ctx context.Context, out *eventWriter, end func()) {
	if s.streams.Add(1) > streamsMax {
		s.streams.Add(-1)
		w.Header().Set("Retry-After", "5")
		fail(w, http.StatusServiceUnavailable, "too many event streams (the limit is %d)", streamsMax)
		return nil, nil, nil
	}
	ctx, cancel := context.WithCancel(r.Context())
	stop := context.AfterFunc(s.closing, cancel)
	out = &eventWriter{w: w, control: http.NewResponseController(w)}
	_ = out.control.SetReadDeadline(time.Time{}) // a read deadline would end the stream
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	return ctx, out, func() {
		stop()
		cancel()
		s.streams.Add(-1)
	}
}

// follow writes events until ctx ends, the client disconnects or the metadata are closed.
func follow(ctx context.Context, cursor *metadata.Cursor, after metadata.Offset, out *eventWriter) {
	for ctx.Err() == nil {
		wait, cancel := context.WithTimeout(ctx, keepAlive)
		batch, err := cursor.Next(wait)
		cancel()
		switch {
		case err == nil && batch.Image.Offset() <= after: // a node that is ahead of this node has already sent the batch to the client
			continue
		case err == nil:
			err = out.batch(batch)
		case errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
			err = out.comment("alive")
		}
		if err != nil {
			return
		}
	}
}

// eventWriter writes server-sent events.
type eventWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
	buf     []byte
}

func (o *eventWriter) comment(text string) error {
	o.buf = append(append(append(o.buf, ": "...), text...), "\n\n"...)
	return o.flush()
}

const flushBytes = 64 << 10

func (o *eventWriter) batch(batch metadata.Batch) error {
	var last *api.EventView // held back until it is known whether this event gets the id
	emit := func(event metadata.Event) error {
		if e, ok := event.(metadata.ConfigChanged); ok && e.Resource.Type == metadata.LogoutResource {
			return nil
		}
		v := eventView(event)
		if last != nil {
			o.add(*last, false)
		}
		last = &v
		if len(o.buf) >= flushBytes {
			return o.flush()
		}
		return nil
	}
	for _, event := range batch.Events {
		if err := emit(event); err != nil {
			return err
		}
		if snapshot, ok := event.(metadata.SnapshotInstalled); ok {
			for d := range metadata.Difference(snapshot.Old, snapshot.New) {
				if err := emit(d); err != nil {
					return err
				}
			}
		}
	}
	if last != nil {
		last.Offset = int64(batch.Image.Offset())
		o.add(*last, true)
	}
	return o.flush()
}

func (o *eventWriter) add(v api.EventView, last bool) {
	id := ""
	if last {
		id = strconv.FormatInt(v.Offset, 10)
	}
	o.event(id, v.Type, v)
}

// event adds an event to the buffer. id may be empty.
func (o *eventWriter) event(id, kind string, v any) {
	if id != "" {
		o.buf = append(append(append(o.buf, "id: "...), id...), '\n')
	}
	data, err := json.Marshal(v)
	if err != nil {
		panic(err) // plain structs
	}
	o.buf = append(append(append(o.buf, "event: "...), kind...), "\ndata: "...)
	o.buf = append(append(o.buf, data...), "\n\n"...)
}

func (o *eventWriter) flush() error {
	if err := o.control.SetWriteDeadline(time.Now().Add(streamStallMax)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}
	_, err := o.w.Write(o.buf)
	o.buf = o.buf[:0]
	return errors.Join(err, o.control.Flush())
}
