package nodes

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

func (l *linked) awaitStatus(ok func(api.LinkStatusView) bool) api.LinkStatusView {
	l.t.Helper()
	return nodetest.AwaitJSON(l.t, l.target, "/v1/links/old", ok)
}

// awaitTexts waits until the response to a GET has all texts.
func (l *linked) awaitTexts(path string, texts ...string) {
	l.t.Helper()
	var body string
	defer func() {
		if l.t.Failed() {
			l.t.Logf("%s: %s", path, body)
		}
	}()
	testkit.Eventually(l.t, fmt.Sprint(path, texts), func() bool {
		_, body = l.target.Get(l.t, path)
		return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(body, text) })
	})
}

func TestLinkStatusShowsTheFirstCopy(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const records, size = 100, 32 << 10
		l := newLinked(t, startLinkNode(t))
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		nodetest.CreateTopic(t, l.admin, "empty", 2)
		late := l.source.Client(t, kgo.RecordDeliveryTimeout(2*time.Hour)) // counts from the timestamp
		defer late.Close()
		value := make([]byte, size)
		for range records {
			_, _ = rand.Read(value) // never fails
			nodetest.MustProduce(t, late, &kgo.Record{Topic: "orders", Value: value, Timestamp: time.Now().Add(-time.Hour)})
		}
		l.create(`,"topics":["orders"],"bytes_per_second":1`) // one fetch, then a pause of hours
		s := l.awaitStatus(func(s api.LinkStatusView) bool {
			return s.Lag.Partitions == 1 && s.Lag.Unknown == 0 && s.Lag.Records < records && s.CopiedPerSecond == 0
		})
		p := s.Topics[0].Partitions[0]
		if s.Lag.Records != int64(records-p.End) || s.Lag.Bytes/size != s.Lag.Records || *s.Lag.Seconds < 3600 || s.SecondsLeft != nil {
			t.Errorf("at offset %d: lag %+v, %v s, %v s left", p.End, s.Lag, *s.Lag.Seconds, s.SecondsLeft)
		}
		l.awaitTexts("/metrics", `chronik_link_lag_records{link="old"} 9`, `chronik_link_lag_seconds{link="old"} 3`, `chronik_link_partitions_waiting{link="old"} 0`)
		l.awaitTexts("/v1/explain/orders/0", "source of link old", "the source ends at offset 100")

		l.target.Change(t, "PATCH /v1/links/old", `{"bytes_per_second":0,"topics":["*"]}`)
		l.awaitStatus(func(s api.LinkStatusView) bool {
			return s.Lag.Partitions == 3 && s.Lag.Records == 0 && s.SecondsLeft != nil && *s.SecondsLeft == 0 && *s.Lag.Seconds < 3600
		})
		l.awaitStatus(func(s api.LinkStatusView) bool {
			l.write(l.there, "orders", 0, 1)
			return s.CopiedPerSecond > 0 && s.GrowthPerSecond > 0
		})
		s = nodetest.ViewOf[api.LinkStatusView](t, l.target, "/v1/links/old?topic=empty&partitions=false")
		if len(s.Topics) != 1 || s.Topics[0].PartitionCount != 2 || s.Topics[0].Partitions != nil || s.Lag.Partitions != 3 {
			t.Errorf("one topic without its partitions: %+v", s)
		}
	})
}

// Wherever an operator looks, a partition that has stopped says so.
func TestLinkReportsAStop(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := newLinked(t, startLinkNode(t))
		nodetest.CreateTopic(t, l.admin, "orders", 2)
		l.write(l.there, "orders", 0, 5)
		l.create("")
		l.awaitEnd("orders", 0, 5)
		l.target.AwaitProblems(t)

		l.pause(true)
		l.awaitStatus(func(s api.LinkStatusView) bool {
			return s.Idle != "" && s.Lag.Unknown == 2 && s.SecondsLeft == nil && len(s.Holds) == 0
		})
		l.awaitTexts("/metrics", `chronik_link_paused{link="old"} 1`)
		l.awaitTexts("/v1/explain/orders/1", "the link is paused")
		l.target.AwaitProblems(t)
		l.write(l.there, "orders", 0, 5)
		l.trim("orders", 10)
		l.pause(false)

		const why = "the source has deleted offsets 5 to 9"
		s := l.awaitStatus(func(s api.LinkStatusView) bool { return s.Lag.Stopped == 1 && s.Lag.Waiting == 0 })
		if h := s.Holds; len(h) != 1 || h[0].Stopped != "lost" || !strings.Contains(h[0].Why, why) || !slices.Equal(h[0].Examples, []string{"orders/0"}) || s.SecondsLeft != nil {
			t.Errorf("%+v", s)
		}
		l.target.AwaitProblems(t, "link_stopped")
		l.awaitTexts("/v1/health", why, "orders/0")
		l.awaitTexts("/v1/explain/orders/0", "the copy has stopped: "+why, "--skip")
		l.awaitTexts("/metrics", `chronik_link_partitions_stopped{link="old"} 1`)
		nodetest.VisitTab(t, l.target).Want("link?link=old", 200, "offsets 5 to 9")

		l.target.Change(t, "POST /v1/links/old/resume", `{"topic":"orders","action":"skip"}`)
		l.awaitStatus(func(s api.LinkStatusView) bool { return s.Lag.Skipped == 5 && s.Lag.Unknown == 0 })
		l.target.AwaitProblems(t)
		l.awaitTexts("/metrics", `chronik_link_skipped_records{link="old"} 5`, `chronik_link_partitions_stopped{link="old"} 0`)
		if err := l.open("orders"); err != nil {
			t.Fatal(err)
		}
		l.awaitTexts("/v1/explain/orders/0", "below offset 10 came from the source", "deleted 5 offsets")
		l.awaitStatus(func(s api.LinkStatusView) bool { return s.Lag.Partitions == 0 && len(s.Holds) == 0 })
		l.target.Change(t, "DELETE /v1/links/old", "")
		l.awaitTexts("/v1/timeline", "Link old created", "Link old paused", "Link old continued", "Partition orders/0 stopped following link old", why,
			"Partition orders/0 resumed", "Partition orders/0 skipped", "Topic orders of link old: open", "Link old deleted")
		if _, text := l.target.Get(t, "/metrics"); strings.Contains(text, "chronik_link_") {
			t.Error("a deleted link has metrics")
		}
	})
}

// A link that was accepted must not fail in silence later, nor pass for being up to date.
func TestLinkReportsALostSource(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := newLinked(t, startLinkNode(t))
		nodetest.CreateTopic(t, l.admin, "orders", 20)
		l.create("")
		l.awaitStatus(func(s api.LinkStatusView) bool { return s.Lag.Partitions == 20 && s.Lag.Unknown == 0 })
		if _, err := l.admin.DeleteTopic(l.ctx, "orders"); err != nil {
			t.Fatal(err)
		}
		first := l.awaitStatus(func(s api.LinkStatusView) bool {
			return len(s.Holds) == 1 && s.Holds[0].Partitions == 20 && strings.Contains(s.Holds[0].Why, "no topic of that name")
		})
		if first.Lag.Waiting != 20 || first.SecondsLeft != nil || len(first.Holds[0].Examples) != 5 {
			t.Errorf("%+v", first)
		}
		l.awaitStatus(func(s api.LinkStatusView) bool { return *s.Lag.Seconds > *first.Lag.Seconds+0.1 })
		l.awaitTexts("/v1/health", "link_waits", "cannot copy 20 partitions", "no topic of that name")
		l.awaitTexts("/v1/explain/orders/19", "not copied yet: the source has no topic")
		l.awaitTexts("/metrics", `chronik_link_partitions_waiting{link="old"} 20`)

		nodetest.Produce(t, l.target, "taken", 0, 1)
		nodetest.CreateTopic(t, l.admin, "taken", 1)
		l.awaitTexts("/v1/health", "link old: topic taken")
	})
}
