package topicapi

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/testing/webtest"
)

func serve(t *testing.T, m web.Metadata) *web.Server {
	s, err := web.New(web.Options{Addr: "127.0.0.1:0", Listen: simnet.Loopback().Listen, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Shutdown(t.Context()) })
	a := &API{Node: &web.Node{NodeID: 1, Metadata: m}}
	s.Attach(a.Node, a.Feature())
	return s
}

func TestTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := webtest.Three()
		for i := range 5 {
			f.Apply("made", webtest.Created(fmt.Sprintf("t%d", i), 1))
		}
		node := serve(t, f)
		var v api.TopicsView
		var names []string
		for after := ""; ; after = v.Next {
			v = api.TopicsView{}
			if code, _ := webtest.Get(t, node, "/v1/topics?limit=2&after="+after, &v); code != 200 || len(v.Topics) > 2 {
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
		if code, _ := webtest.Get(t, node, "/v1/topics/orders", &d); code != 200 || len(d.Detail) != 3 || d.MinInsync != 2 || d.UnderReplicated != 3 || d.Detail[2].Leader != 1 {
			t.Errorf("topic orders: %d %+v", code, d)
		}
	})
}

func TestJSON(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := webtest.Three()
		f.Apply("it is back", webtest.Fenced(3, false))
		for name, path := range map[string]string{"topics": "/v1/topics?limit=1", "topic": "/v1/topics/orders"} {
			_, body := webtest.Get(t, serve(t, f), path, new(any))
			webtest.CompareJSON(t, name, body)
		}
	})
}
