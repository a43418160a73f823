package web

import (
	"errors"
	"net/http"
	"net/netip"
	"testing"
	"testing/synctest"

	"chronik/internal/cluster/peer"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/inproc"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/webtest"
)

func clientAt(n *Node, conn *kafkaapi.Conn) Client {
	return Client{inproc.Client{Conn: conn, Node: &inproc.Node{ID: n.NodeID}}, n}
}

// A client has the same rights in a forwarded request as at the listener.
func TestRightsOfForwardedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := guardedServer(t).node.Load()
		local, other := netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("192.0.2.7")
		for client, want := range map[*kafkaapi.Conn]int{
			{Principal: "User:alice", Remote: other}:                              200,
			{Principal: "User:eve", Remote: other}:                                403,
			{Principal: auth.Anonymous, Remote: other}:                            401,
			{Principal: auth.Anonymous, Remote: local}:                            200,
			{Principal: "User:eve", Remote: local, Listener: consoleListener}:     403,
			{Principal: auth.Anonymous, Remote: local, Listener: consoleListener}: 401,
		} {
			var topic api.TopicDetail
			status := http.StatusOK
			if err := clientAt(c, client).Get(t.Context(), c.NodeID, "/v1/topics/orders", &topic); err != nil {
				status = RefusalOf(err).Status
			}
			if status != want || (topic.Name == "orders") != (want == 200) {
				t.Errorf("%s from %s at %q: status %d and topic %q, want %d", client.Principal, client.Remote, client.Listener, status, topic.Name, want)
			}
		}
		c.Kafka.Authorizer = nil // so it would show everything
		limited, eve := as(t.Context(), caller{limited: true}), &kafkaapi.Conn{Principal: "User:eve", Remote: other}
		if err := clientAt(c, eve).Get(limited, c.NodeID, "/v1/topics/orders", new(api.TopicDetail)); err == nil {
			t.Error("a node without access control responds for a client that another node limits")
		}
		err := clientAt(c, &kafkaapi.Conn{}).Get(t.Context(), c.NodeID+1, "/v1/cluster", nil)
		if !errors.Is(err, peer.ErrNotSent) || RefusalOf(err).Status != http.StatusServiceUnavailable {
			t.Errorf("a node that is not connected: %v", err)
		}
	})
}

// A node that is starting cannot ask the leader yet, and responds with its own explanation.
func TestExplainAtLeaderWhileStarting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := serve(t, nil)
		attach(s, &Node{NodeID: 2, Metadata: webtest.Three()})
		var e api.Explanation
		status, body := webtest.Get(t, s, "/v1/explain/orders/0?leader=true", &e)
		if status != http.StatusOK || e.Node != 2 || e.Leader != 1 {
			t.Errorf("status %d: %s", status, body)
		}
	})
}
