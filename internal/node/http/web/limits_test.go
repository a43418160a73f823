package web

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/node/observe/metrics"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/webtest"
)

// limited starts a server with a short deadline, and with a /metrics that is larger than the
// buffers of a connection.
func limited(t *testing.T, metadata *webtest.Metadata, deadline time.Duration) (site, *Server) {
	t.Helper()
	node, s := simulated(t, Options{})
	s.collect = func(out metrics.Samples) {
		for i := range 5000 {
			out.Gauge("chronik_things", "Things.", 0, "kind", fmt.Sprintf("%0100d", i))
		}
	}
	runLimited(t, s, metadata, deadline)
	return node, s
}

func runLimited(t *testing.T, s *Server, metadata *webtest.Metadata, deadline time.Duration) {
	attach(s, &Node{NodeID: 1, Metadata: metadata})
	s.http.ReadTimeout, s.http.ReadHeaderTimeout, s.answerMax = deadline, deadline, deadline
	testkit.Run(t, s.Run)
}

func (n site) connect(t *testing.T, text string) net.Conn {
	t.Helper()
	conn, err := n.dial(t.Context(), "tcp", n.address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(10 * time.Minute))
	if _, err := conn.Write([]byte(text)); err != nil {
		t.Fatal(err)
	}
	return conn
}

// The server closes the connection of a client that stalls or sends garbage.
func TestStalledClientsAreDisconnected(t *testing.T) {
	const deadline = 300 * time.Millisecond
	for name, text := range map[string]string{
		"no request":               "",
		"incomplete header":        "GET /metrics HT",
		"no body":                  "GET /healthz HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000\r\n\r\n",
		"incomplete large body":    "POST /metrics HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000000\r\n\r\nabc",
		"no body of a /v1 request": "GET /v1/cluster HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000\r\n\r\n",
		"unread response":          "GET /metrics HTTP/1.1\r\nHost: localhost\r\nAccept-Encoding: identity\r\n\r\n",
		"not HTTP":                 "\x00\x00\x00\x10\x00\x12\x00\x00\x00\x00\x00\x01\x00\x01x\n\n",
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node, s := limited(t, webtest.Three(), deadline)
				slots := s.listener.(*boundedListener).slots
				_ = node.connect(t, text)
				if time.Sleep(deadline - time.Millisecond); len(slots) == 0 && name != "not HTTP" {
					t.Error("the client is disconnected before the deadline")
				}
				// net/http lingers for half a second on a connection with an unread request.
				if time.Sleep(502 * time.Millisecond); len(slots) > 0 {
					t.Error("the client is still connected")
				}
			})
		})
	}
}

func TestConnectionLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, s := limited(t, webtest.Three(), time.Minute)
		slots := s.listener.(*boundedListener).slots
		var conns []net.Conn
		for range connectionsMax {
			slots <- struct{}{}
		}
		refused := node.connect(t, "")
		if _, err := refused.Read(make([]byte, 1)); err == nil {
			t.Error("a connection beyond the limit was accepted")
		}
		for range connectionsMax {
			<-slots
		}
		conns = append(conns, node.connect(t, "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n"))
		if line, err := bufio.NewReader(conns[0]).ReadString('\n'); err != nil || !strings.Contains(line, "200") {
			t.Errorf("response after the connections were closed: %q, %v", line, err)
		}
	})
}

// Event streams have longer deadlines than other requests.
func TestLongStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := webtest.Three()
		node, s := limited(t, f, 500*time.Millisecond)
		stream := node.listen(t, "/v1/events", "")
		time.Sleep(3 * s.http.ReadTimeout)
		f.Apply("late", webtest.Fenced(3, false))
		stream.want("5 BrokerUnfenced")
	})
}

func TestInvalidProfileLengths(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, _ := serve(t, webtest.Three())
		for _, seconds := range []string{"100000", "NaN", "-1"} {
			node.wantTrace(t, seconds, http.StatusBadRequest)
		}
	})
}

func (n site) wantTrace(t *testing.T, seconds string, status int) {
	t.Helper()
	resp, err := n.client().Get(n.url("/debug/pprof/trace?seconds=" + seconds))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != status {
		t.Errorf("%s seconds: %s, %v", seconds, resp.Status, err)
	}
}
