package httpapi

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/testing/testkit"
)

// fakeMetadata is the metadata of a cluster as node 1 has them.
type fakeMetadata struct {
	bus    *metadata.Bus
	status controller.Status
}

func (f *fakeMetadata) Image() *metadata.Image { return f.bus.Image() }

func (f *fakeMetadata) Subscribe(name string, after metadata.Offset) *metadata.Cursor {
	return f.bus.Subscribe(name, after)
}

func (f *fakeMetadata) Status() controller.Status { return f.status }

func (f *fakeMetadata) Releases() map[kafka.BrokerID]compat.Release { return nil }

func newFake(retained int) *fakeMetadata {
	return &fakeMetadata{bus: metadata.NewBus(metadata.Empty(), retained), status: controller.Status{Leader: 2, Term: 7}}
}

// apply commits records, all in one entry.
func (f *fakeMetadata) apply(reason string, records ...*pb.Record) {
	for _, r := range records {
		r.Reason = reason
	}
	img, events := f.bus.Image().Apply(f.bus.Image().Offset()+1, &pb.Entry{TimeMs: 1_000_000 * int64(f.bus.Image().Offset()+1), Records: records})
	f.bus.Publish(metadata.Batch{Image: img, Events: events})
}

func registered(id int32) *pb.Record {
	return &pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: &pb.BrokerRegistered{Id: id, Incarnation: make([]byte, 16), Directory: make([]byte, 16),
		Endpoints: []*pb.Endpoint{{Listener: "tcp", Host: "h", Port: 9092}}}}}
}

func voters(ids ...int32) *pb.Record {
	v := &pb.VotersChanged{}
	for _, id := range ids {
		v.Voters = append(v.Voters, &pb.Voter{Id: id, Directory: make([]byte, 16)})
	}
	return &pb.Record{Kind: &pb.Record_VotersChanged{VotersChanged: v}}
}

func fenced(id int32, f bool) *pb.Record {
	return &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: id, Fenced: f}}}
}

var topicID = []byte("0123456789abcdef")

func created(name string, partitions int) *pb.Record {
	t := &pb.TopicCreated{Name: name, Id: append([]byte(name), topicID...)[:16]}
	for range partitions {
		t.Partitions = append(t.Partitions, &pb.Partition{Replicas: []int32{1, 2, 3}, Isr: []int32{1, 2, 3}, LeaderPlusOne: 2})
	}
	return &pb.Record{Kind: &pb.Record_TopicCreated{TopicCreated: t}}
}

func (f *fakeMetadata) changed(topic string, index int32, leader int32, isr ...int32) *pb.Record {
	t := f.bus.Image().Topic(topic)
	c := &pb.PartitionChanged{TopicId: t.ID[:], Index: index, Isr: &pb.BrokerList{Ids: isr}}
	if now := int32(t.Partitions.At(index).Leader); now != leader {
		plusOne := leader + 1
		c.LeaderPlusOne, c.NextLeaderEpoch = &plusOne, true
	}
	return &pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: c}}
}

// three returns a cluster of three brokers with the topic orders. Broker 3 led partition 2 and is
// fenced.
func three() *fakeMetadata {
	f := newFake(0)
	f.apply("began", voters(1, 2, 3), registered(1), registered(2), registered(3))
	f.apply("a client created it", created("orders", 3))
	f.apply("spread", f.changed("orders", 2, 3, 1, 2, 3))
	f.apply("broker 3: its connection was closed and a redial refused", fenced(3, true), f.changed("orders", 0, 1, 1, 2), f.changed("orders", 1, 1, 1, 2), f.changed("orders", 2, 1, 1, 2))
	return f
}

// site is the address of a server, and the way there.
type site struct {
	address string
	dial    func(ctx context.Context, network, address string) (net.Conn, error)
}

func (n site) url(path string) string { return "http://" + n.address + path }

func (n site) client() *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: n.dial, DisableKeepAlives: true}}
}

// simulated returns a server on a simulated network, which does not run yet. It needs a bubble.
func simulated(t *testing.T, o Options) (site, *Server) {
	t.Helper()
	machine := simnet.Loopback()
	o.Addr, o.Listen, o.Logger = "127.0.0.1:0", machine.Listen, slog.New(slog.DiscardHandler)
	s, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { time.Sleep(time.Second) }) // until both ends of all connections are closed
	return site{s.Addr().String(), machine.Dial}, s
}

// serve starts a server with the metadata; nil stands for a node that is starting.
func serve(t *testing.T, metadata *fakeMetadata) (site, *Server) {
	t.Helper()
	var notReady error
	if metadata == nil {
		notReady = errors.New("waiting for voters 2 and 3")
	}
	node, s := simulated(t, Options{Ready: func() error { return notReady }})
	if metadata != nil {
		s.Attach(Components{NodeID: 1, Metadata: metadata})
	}
	testkit.Run(t, s.Run)
	return node, s
}

func (n site) getJSON(t *testing.T, path string, v any) int {
	t.Helper()
	resp, err := n.client().Get(n.url(path))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	if kind := resp.Header.Get("Content-Type"); kind != "application/json" {
		t.Errorf("%s: content type %s", path, kind)
	}
	if err := json.NewDecoder(resp.Body).Decode(v); err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode
}

func TestCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, _ := serve(t, three())
		var v api.ClusterView
		if code := node.getJSON(t, "/v1/cluster", &v); code != 200 {
			t.Fatal(code, v)
		}
		if v.Controller != 2 || v.Term != 7 || v.Node != 1 || v.Offset != 4 || len(v.Voters) != 3 || v.Learners == nil || v.Topics != 1 ||
			v.Health != (api.Health{Partitions: 3, UnderReplicated: 3}) || len(v.Brokers) != 3 {
			t.Errorf("cluster: %+v", v)
		}
		down, live := v.Brokers[2], v.Brokers[0]
		if down.State != api.StateFenced || down.Why != "broker 3: its connection was closed and a redial refused" || down.Since.UnixMilli() != 4_000_000 ||
			down.Leads != 0 || down.Replicas != 3 || down.InSync != 0 || down.Offset != nil || !down.Voter {
			t.Errorf("broker 3: %+v", down)
		}
		if live.State != api.StateLive || live.Why != "began" || live.Leads != 3 || *live.Offset != 4 || live.Endpoints[0] != (api.EndpointView{Listener: "tcp", Host: "h", Port: 9092, TLS: false}) {
			t.Errorf("broker 1: %+v", live)
		}
	})
}

func TestTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := three()
		for i := range 5 {
			f.apply("made", created(fmt.Sprintf("t%d", i), 1))
		}
		node, _ := serve(t, f)
		var v api.TopicsView
		var names []string
		for after := ""; ; after = v.Next {
			v = api.TopicsView{}
			if code := node.getJSON(t, "/v1/topics?limit=2&after="+after, &v); code != 200 || len(v.Topics) > 2 {
				t.Fatal(code, v)
			}
			for _, topic := range v.Topics {
				names = append(names, topic.Name)
			}
			if v.Next == "" {
				break
			}
		}
		if strings.Join(names, " ") != "orders t0 t1 t2 t3 t4" {
			t.Errorf("topics on all pages: %v", names)
		}
		var d api.TopicDetail
		if code := node.getJSON(t, "/v1/topics/orders", &d); code != 200 || len(d.Detail) != 3 || d.MinInsync != 2 || d.UnderReplicated != 3 || d.Detail[2].Leader != 1 {
			t.Errorf("topic orders: %d %+v", code, d)
		}
	})
}

func TestInvalidRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, _ := serve(t, three())
		for path, want := range map[string]string{
			"/v1/topics/nope":       "404 there is no topic nope",
			"/v1/explain/nope/0":    "404 there is no topic nope",
			"/v1/explain/orders/7":  "404 topic orders has no partition 7, only 0 to 2",
			"/v1/explain/orders/-1": "404 topic orders has no partition -1, only 0 to 2",
			"/v1/explain/orders/x":  `400 "x" is not a partition number`,
			"/v1/topics?limit=0":    "400 limit=0: want 1 to 10000",
			"/v1/events?after=x":    "400 after=x is not a metadata offset",
			"/v1/nothing":           "404 there is no GET /v1/nothing; see docs/reference/http.md",
			"/v1/explain/a%2Fb/0":   `404 "a/b" is not a valid topic name`,
		} {
			var p api.Problem
			if code := node.getJSON(t, path, &p); fmt.Sprint(code, " ", p.Error) != want {
				t.Errorf("%s: %d %s, want %s", path, code, p.Error, want)
			}
		}
		var catalog api.CatalogProblem
		if code := node.getJSON(t, "/iceberg/v1/views", &catalog); code != 404 || catalog.Error.Message != "there is no /iceberg/v1/views; see docs/features/tables.md" {
			t.Errorf("a path that the catalog does not have: %d %+v", code, catalog)
		}
		starting, _ := serve(t, nil)
		for _, path := range []string{"/v1/cluster", "/v1/events"} {
			var p api.Problem
			if code := starting.getJSON(t, path, &p); code != 503 || p.Error != "waiting for voters 2 and 3" {
				t.Errorf("%s while starting: %d %s", path, code, p.Error)
			}
		}
	})
}

func TestRequestLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, s := serve(t, three())
		for range requestsMax {
			s.slots <- struct{}{}
		}
		var p api.Problem
		if code := node.getJSON(t, "/v1/cluster", &p); code != 503 || !strings.Contains(p.Error, "the limit") {
			t.Errorf("request beyond the limit: %d %s", code, p.Error)
		}
		<-s.slots
		var v api.ClusterView
		if code := node.getJSON(t, "/v1/cluster", &v); code != 200 {
			t.Error(code)
		}
	})
}

// sse is an open event stream.
type sse struct {
	t    *testing.T
	resp *http.Response
	in   *bufio.Scanner
	// began is the id before the first event.
	began string
}

func (n site) listen(t *testing.T, path, lastID string) *sse {
	t.Helper()
	req, err := http.NewRequest(http.MethodGet, n.url(path), nil)
	if err != nil {
		t.Fatal(err)
	}
	if lastID != "" {
		req.Header.Set("Last-Event-ID", lastID)
	}
	client := n.client()
	client.Timeout = 30 * time.Second
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = resp.Body.Close() })
	if resp.StatusCode != 200 || resp.Header.Get("Content-Type") != "text/event-stream" {
		body, _ := io.ReadAll(resp.Body)
		t.Fatalf("%s: %d %s", path, resp.StatusCode, body)
	}
	return &sse{t, resp, bufio.NewScanner(resp.Body), ""}
}

// next returns "ID TYPE" of the next event, or "TYPE" if it has no id.
func (s *sse) next() (string, api.EventView) {
	s.t.Helper()
	var id, kind string
	var v api.EventView
	for s.in.Scan() {
		name, value, _ := strings.Cut(s.in.Text(), ": ")
		switch name {
		case "id":
			id = value + " "
		case "event":
			kind = value
		case "data":
			if err := json.Unmarshal([]byte(value), &v); err != nil {
				s.t.Fatal(err)
			}
			if v.Type != kind {
				s.t.Errorf("event %s has type %s in its data", kind, v.Type)
			}
			if !slices.Contains(api.EventTypes, v.Type) {
				s.t.Errorf("%s is not among EventTypes", v.Type)
			}
		case "":
			if kind != "" {
				return id + kind, v
			}
			s.began, id = id, ""
		}
	}
	return "the end", v
}

func (s *sse) want(events ...string) {
	s.t.Helper()
	for i, want := range events {
		if got, _ := s.next(); got != want {
			s.t.Fatalf("event %d is %q, want %q", i, got, want)
		}
	}
}

func TestEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := three()
		node, _ := serve(t, f)
		fromStart := node.listen(t, "/v1/events?after=0", "")
		// Only the last event of an offset has an id, with which a client resumes.
		fromStart.want(
			"VotersChanged", "BrokerRegistered", "BrokerRegistered", "1 BrokerRegistered",
			"TopicCreated", "PartitionAssigned", "PartitionAssigned", "2 PartitionAssigned",
			"PartitionLeaderChanged", "3 ISRUpdated",
			"BrokerFenced", "ISRUpdated", "ISRUpdated", "PartitionLeaderChanged", "4 ISRUpdated")
		now := node.listen(t, "/v1/events", "")
		f.apply("it is back", fenced(3, false))
		fromStart.want("5 BrokerUnfenced")
		got, v := now.next()
		if got != "5 BrokerUnfenced" || now.began != "4 " || *v.Broker != 3 || v.Cause != "it is back" {
			t.Errorf("event %q: %+v", got, v)
		}
		resumed := node.listen(t, "/v1/events?after=1", "4")
		resumed.want("5 BrokerUnfenced")
		// A client that has offset 6 from a node ahead of this one gets only later events.
		ahead := node.listen(t, "/v1/events", "6")
		f.apply("seen elsewhere", fenced(2, true))
		f.apply("new", fenced(2, false))
		ahead.want("7 BrokerUnfenced")
	})
}

func TestEventsAfterDroppedHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(2)
		f.apply("began", registered(1))
		for range 5 {
			f.apply("x", fenced(1, true))
			f.apply("y", fenced(1, false))
		}
		f.apply("made", created("orders", 1))
		node, _ := serve(t, f)
		s := node.listen(t, "/v1/events?after=1", "")
		got, v := s.next()
		if got != "SnapshotInstalled" || *v.From != 0 || v.Offset != 12 {
			t.Fatalf("event %q: %+v", got, v)
		}
		s.want("BrokerRegistered", "TopicCreated", "12 PartitionAssigned")
		f.apply("after", fenced(1, true))
		s.want("13 BrokerFenced")
	})
}

func TestCloseEndsStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, s := serve(t, three())
		stream := node.listen(t, "/v1/events", "")
		done := make(chan error, 1)
		go func() { done <- s.Shutdown(context.Background()) }()
		select {
		case err := <-done:
			if err != nil {
				t.Error(err)
			}
		case <-testkit.Context(t, time.Minute).Done():
			t.Fatal("Close waits for an event stream")
		}
		stream.want("the end")
	})
}

func TestStreamLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, s := serve(t, three())
		s.streams.Store(streamsMax)
		var p api.Problem
		if code := node.getJSON(t, "/v1/events", &p); code != 503 {
			t.Error(code)
		}
		s.streams.Store(streamsMax - 1)
		stream := node.listen(t, "/v1/events", "")
		_ = stream.resp.Body.Close()
		testkit.Eventually(t, "the stream of a disconnected client no longer counts", func() bool { return s.streams.Load() == streamsMax-1 })
	})
}

// The write deadline of a request must not apply to the next request on the connection.
func TestDeadlineIsPerRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, s := serve(t, three())
		client := &http.Client{Transport: &http.Transport{DialContext: node.dial, MaxConnsPerHost: 1}}
		defer client.CloseIdleConnections()
		s.answerMax = 100 * time.Millisecond
		for i, path := range []string{"/v1/cluster", "/v1/cluster", "/metrics"} {
			reused := false
			ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { reused = info.Reused }})
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, node.url(path), nil)
			if err != nil {
				t.Fatal(err)
			}
			resp, err := client.Do(req)
			if err != nil {
				t.Fatalf("%s (on a reused connection: %v): %v", path, reused, err)
			}
			_, err = io.Copy(io.Discard, resp.Body)
			_ = resp.Body.Close()
			if err != nil {
				t.Fatalf("%s: %v", path, err)
			}
			if !reused && i > 0 { // the client retries on another connection if one breaks
				t.Fatalf("%s: the connection was closed at the deadline of the previous request", path)
			}
			time.Sleep(3 * s.answerMax)
		}
	})
}
