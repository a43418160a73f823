package explain

import (
	"strings"
	"testing"
	"time"

	"chronik/internal/node/http/api"
)

// The lag of a group without committed offsets is unknown, not 0.
func TestExplainGroupWithoutCommits(t *testing.T) {
	view := api.GroupView{GroupRow: api.GroupRow{Group: "g", Type: "classic", State: "Stable"}}
	explain := func() string {
		var out strings.Builder
		if err := printGroupExplanation(&out, &view, time.Now()); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	if text := explain(); !strings.Contains(text, "nothing committed") || strings.Contains(text, "lag") {
		t.Error(text)
	}
	view.Offsets = []api.GroupOffset{{Topic: "t", Offset: 3, End: 5, Lag: 2}}
	view.Lag = 2
	if text := explain(); !strings.Contains(text, "lag 2") {
		t.Error(text)
	}
}
