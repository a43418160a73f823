package web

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
	"net/http/httptest"
	"net/http/httptrace"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/webtest"
)

// Features returns the real features, so that these tests cover every route. features_test.go sets
// it, because package web cannot import them.
var Features func(*Node) []Feature

func attach(s *Server, n *Node) {
	features := Features(n)
	for i := range features {
		features[i].Metrics = nil // they need the services of a node that serves
	}
	s.Attach(n, features...)
}

// versioned returns the routes below /v1 and /iceberg/v1, as method and path.
func versioned() (all [][2]string) {
	for _, pattern := range Patterns(Features(new(Node))) {
		if method, path, _ := strings.Cut(pattern, " "); strings.Contains(path, "/v1/") {
			all = append(all, [2]string{method, path})
		}
	}
	return all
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
func serve(t *testing.T, metadata *webtest.Metadata) (site, *Server) {
	t.Helper()
	var notReady error
	if metadata == nil {
		notReady = errors.New("waiting for voters 2 and 3")
	}
	node, s := simulated(t, Options{Ready: func() error { return notReady }})
	if attach(s, new(Node)); metadata != nil {
		attach(s, &Node{NodeID: 1, Metadata: metadata})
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

func TestInvalidRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, _ := serve(t, webtest.Three())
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
		node, s := serve(t, webtest.Three())
		for range Reads.Size {
			s.slotsOf(Reads) <- struct{}{}
		}
		var p api.Problem
		if code := node.getJSON(t, "/v1/cluster", &p); code != 503 || !strings.Contains(p.Error, "the limit") {
			t.Errorf("request beyond the limit: %d %s", code, p.Error)
		}
		<-s.slotsOf(Reads)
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
		f := webtest.Three()
		node, _ := serve(t, f)
		fromStart := node.listen(t, "/v1/events?after=0", "")
		// Only the last event of an offset has an id, with which a client resumes.
		fromStart.want(
			"VotersChanged", "BrokerRegistered", "BrokerRegistered", "1 BrokerRegistered",
			"TopicCreated", "PartitionAssigned", "PartitionAssigned", "2 PartitionAssigned",
			"PartitionLeaderChanged", "3 ISRUpdated",
			"BrokerFenced", "ISRUpdated", "ISRUpdated", "PartitionLeaderChanged", "4 ISRUpdated")
		now := node.listen(t, "/v1/events", "")
		f.Apply("it is back", webtest.Fenced(3, false))
		fromStart.want("5 BrokerUnfenced")
		got, v := now.next()
		if got != "5 BrokerUnfenced" || now.began != "4 " || *v.Broker != 3 || v.Cause != "it is back" {
			t.Errorf("event %q: %+v", got, v)
		}
		resumed := node.listen(t, "/v1/events?after=1", "4")
		resumed.want("5 BrokerUnfenced")
		// A client that has offset 6 from a node ahead of this one gets only later events.
		ahead := node.listen(t, "/v1/events", "6")
		f.Apply("seen elsewhere", webtest.Fenced(2, true))
		f.Apply("new", webtest.Fenced(2, false))
		ahead.want("7 BrokerUnfenced")
	})
}

func TestEventsAfterDroppedHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := webtest.NewMetadata(2)
		f.Apply("began", webtest.Registered(1))
		for range 5 {
			f.Apply("x", webtest.Fenced(1, true))
			f.Apply("y", webtest.Fenced(1, false))
		}
		f.Apply("made", webtest.Created("orders", 1))
		node, _ := serve(t, f)
		s := node.listen(t, "/v1/events?after=1", "")
		got, v := s.next()
		if got != "SnapshotInstalled" || *v.From != 0 || v.Offset != 12 {
			t.Fatalf("event %q: %+v", got, v)
		}
		s.want("BrokerRegistered", "TopicCreated", "12 PartitionAssigned")
		f.Apply("after", webtest.Fenced(1, true))
		s.want("13 BrokerFenced")
	})
}

func TestCloseEndsStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, s := serve(t, webtest.Three())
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
		node, s := serve(t, webtest.Three())
		s.streams.Store(StreamsMax)
		var p api.Problem
		if code := node.getJSON(t, "/v1/events", &p); code != 503 {
			t.Error(code)
		}
		s.streams.Store(StreamsMax - 1)
		stream := node.listen(t, "/v1/events", "")
		_ = stream.resp.Body.Close()
		testkit.Eventually(t, "the stream of a disconnected client no longer counts", func() bool { return s.streams.Load() == StreamsMax-1 })
	})
}

// The write deadline of a request must not apply to the next request on the connection.
func TestDeadlineIsPerRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, s := serve(t, webtest.Three())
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

func TestErrorsNameTheMissingController(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const cause = "reaches no controller: 2 of the voters [1 2 3] must be running"
		metadata := webtest.Three()
		metadata.Controller.Leader = kafka.NoLeader
		node, s := serve(t, metadata)
		for _, path := range []string{"/v1/health", "/v1/topic-summaries"} {
			var p api.Problem
			if code := node.getJSON(t, path, &p); code != 503 || !strings.Contains(p.Error, cause) {
				t.Errorf("%s: %d %s", path, code, p.Error)
			}
		}
		c := s.node.Load()
		for dryRun, want := range map[bool]string{false: "may still succeed", true: "changed nothing"} {
			got := RefusalOf(c.explainTimeout(context.DeadlineExceeded, dryRun))
			if got.Status != 504 || !strings.Contains(got.Error(), want) || !strings.Contains(got.Error(), cause) {
				t.Errorf("dry run %v: %d %v", dryRun, got.Status, got)
			}
		}
	})
}

// A node without logins must not only ask for one.
func TestRefusalWithoutLogins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, open := serve(t, webtest.Three())
		for s, want := range map[*Server]bool{open: true, guardedServer(t): false} {
			_, err := s.kafkaLogin(httptest.NewRequest("GET", "/v1/search", nil), ReadingRecords)
			if err == nil || strings.Contains(err.Error(), "no Kafka listener admits") != want {
				t.Errorf("without logins %v: %v", want, err)
			}
		}
	})
}
