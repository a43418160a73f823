package nodes

import (
	"regexp"
	"strings"
	"testing"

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
		for page, texts := range map[string][]string{
			"":                     {"Topics 2 and 1 internal", "Partitions 5 and 4 internal", "Groups 3"},
			"topics":               {" 2 topics"},
			"topics?show=internal": {" 3 topics"},
			"topic?topic=b":        {"Partitions 3"},
			"node?node=1":          {"Partitions led 9"},
			"groups":               {" 3 groups"},
			"topic-groups?topic=a": {" 2 groups"},
		} {
			_, html := nodetest.VisitTab(t, n).Request(page)
			_, html, _ = strings.Cut(html, "<main")
			shown := strings.Join(strings.Fields(tag.ReplaceAllString(html, " ")), " ")
			for _, text := range texts {
				if !strings.Contains(shown, text) {
					t.Errorf("/%s lacks %q: %s", page, text, shown)
				}
			}
		}
	})
}
