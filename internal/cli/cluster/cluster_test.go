package cluster

import (
	"encoding/json"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/clitest"
)

// TestLevelOfEachNode: a node that has not stored the cluster's level yet, and would refuse the
// next upgrade, is visible.
func TestLevelOfEachNode(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		var nodes []connect.Node
		for id, at := range []compat.Level{2, 1} {
			view := api.ClusterView{Node: kafka.BrokerID(id), Offset: int64(10 - id), Level: at}
			for other := range kafka.BrokerID(3) {
				view.Brokers = append(view.Brokers, api.BrokerView{ID: other, State: api.StateLive})
			}
			server := clitest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(view) }))
			nodes = append(nodes, connect.Node{ID: int32(id), Client: api.Client{Addr: strings.TrimPrefix(server.URL, "http://"), Dial: clitest.Sandbox(t).Dial}})
		}
		v, _ := clusterStatus(t.Context(), nodes)
		var out strings.Builder
		if err := printReleases(&out, v); err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{`(?m)^0 .* 2$`, `(?m)^1 .* 1$`, `(?m)^2 .* no answer$`} {
			if !regexp.MustCompile(want).MatchString(out.String()) {
				t.Errorf("no line %s in:\n%s", want, &out)
			}
		}
	})
}
