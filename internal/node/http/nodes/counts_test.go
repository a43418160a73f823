package nodes

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

var tag = regexp.MustCompile(`<[^>]*>`)

// The console's pages count the same things alike: internal topics apart from the others.
func TestConsoleCountsAgree(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "http.admin.tokens="+nodetest.TokenFile(t), "offsets.topic.num.partitions=4")
		n.Change(t, "POST /v1/topics", `{"name": "a", "partitions": 2}`)
		n.Change(t, "POST /v1/topics", `{"name": "b", "partitions": 3}`)
		for group, topics := range map[string]string{"first": `["a"]`, "second": `["a", "b"]`, "third": `["b"]`} {
			testkit.Eventually(t, "the group is created", func() bool {
				status, _ := n.Request(t, "PATCH /v1/offsets/"+group, `{"to": "start", "topics": `+topics+`}`)
				return status == 200
			})
		}
		wantTexts(t, n, map[string][]string{
			"":                     {"Topics 2 and 1 internal", "Partitions 5 and 4 internal", "Groups 3"},
			"topics":               {" 2 topics"},
			"topics?show=internal": {" 3 topics"},
			"topic?topic=b":        {"Partitions 3"},
			"node?node=1":          {"Partitions led 9"},
			"groups":               {" 3 groups"},
			"topic-groups?topic=a": {" 2 groups"},
		})
	})
}

// shownText returns the text of a page's main part.
func shownText(t *testing.T, n *nodetest.Node, page string) string {
	_, html := nodetest.VisitTab(t, n).Request(page)
	_, html, _ = strings.Cut(html, "<main")
	return strings.Join(strings.Fields(tag.ReplaceAllString(html, " ")), " ")
}

func wantTexts(t *testing.T, n *nodetest.Node, pages map[string][]string) {
	t.Helper()
	for page, texts := range pages {
		shown := shownText(t, n, page)
		for _, text := range texts {
			if !strings.Contains(shown, text) {
				t.Errorf("/%s lacks %q: %s", page, text, shown)
			}
		}
	}
}

// Of five dead letters, two were retried. The group that stores this is no lagging consumer.
func TestConsoleCountsOfAQueueAgree(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 1, "http.admin.tokens="+nodetest.TokenFile(t), "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1")
		n := c.Nodes[0]
		n.Change(t, "POST /v1/topics", `{"name": "dlq.jobs", "partitions": 1, "config": {"errors.deadletterqueue.group.enable": "true"}}`)
		n.Change(t, "POST /v1/topics", `{"name": "jobs", "partitions": 1}`)
		n.Change(t, "POST /v1/topics/jobs/records", strings.Repeat(`{"value": "x"}`, 5))
		n.Change(t, "PATCH /v1/offsets/q", `{"to": "start", "topics": ["jobs"], "share": true}`)
		nodetest.SetQueueKeys(t, c.Client(), "q", "errors.deadletterqueue.topic.name=dlq.jobs")
		for offset := range 5 {
			n.Change(t, "PATCH /v1/queues/q", fmt.Sprintf(`{"skip": "jobs/0@%d"}`, offset))
		}
		nodetest.AwaitJSON(t, n, "/v1/consumer-groups/q", func(g api.GroupView) bool { return g.Queue.Dead == 5 })
		n.Change(t, "PATCH /v1/dead-letters/q", `{"only": ["0@0", "0@3"]}`)

		nodetest.VisitTab(t, n).Want("group?group=q", 200, `dead-letters?all=true&group=q">5<`)
		wantTexts(t, n, map[string][]string{
			"":                              {"Groups 2"},
			"groups":                        {"2 waiting, 0 locked, 0 delayed, 5 dead", "q.chronik-retry retries", " 2 groups"},
			"group?group=q":                 {"Waiting 2", "Dead 5"},
			"group?group=q.chronik-retry":   {"reads nothing", "Lag 0"},
			"dead-letters?group=q&all=true": {"given up 5 records", "Of 5 letters: 3 pending, 2 retried or skipped"},
			"dead-letters?group=q":          {"given up 5 records", "only the 3 pending letters"},
			"readers?topic=dlq.jobs&partition=0&offset=1": {"No group reads this topic"},
		})
		if shown := shownText(t, n, "dead-letters?group=q&all=true"); strings.Count(shown, "operator retried or skipped") != 2 || strings.Contains(shown, "The list lacks") {
			t.Error(shown)
		}
		if shown := shownText(t, n, ""); strings.Contains(shown, "chronik-retry") {
			t.Error(shown)
		}
		if _, text := n.Get(t, "/metrics"); !strings.Contains(text, `chronik_group_lag{group="q.chronik-retry",partition="0",topic="dlq.jobs"} 0`) {
			t.Errorf("the position of retries has a lag:\n%s", text)
		}
		nodetest.AwaitJSON(t, n, "/v1/consumer-groups?topic=dlq.jobs", func(p api.GroupPage) bool { return len(p.Topics) == 1 && p.Topics[0].Lag == 0 })

		n.Change(t, "PATCH /v1/offsets/q", `{"to": "end"}`)
		wantTexts(t, n, map[string][]string{"dead-letters?group=q&all=true": {"given up 0 records", "A reset starts the count anew"}})
	})
}
