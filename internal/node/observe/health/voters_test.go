package health

import (
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

// Each letter is the rack of a node, in upper case if the node votes; "-" is a voter without one.
func TestVotersInOneRack(t *testing.T) {
	for nodes, want := range map[string]string{
		"ABC": "", "AAA": "", "---": "", "AA-": "", "AABBC": "", "AaBbCc": "",
		"AAB":   "rack a has 2 of the 3 voters",
		"AAAb":  "rack a has 3 of the 3 voters",
		"ABBC":  "rack b has 2 of the 4 voters",
		"AABbc": "rack a has 2 of the 3 voters",
	} {
		c := newCluster(t)
		c.Cluster.Voters = nil
		for i, letter := range strings.Split(nodes, "") {
			b := api.BrokerView{ID: kafka.BrokerID(i + 1), State: api.StateLive, Voter: letter == strings.ToUpper(letter)}
			b.Rack = strings.Trim(strings.ToLower(letter), "-")
			c.Cluster.Brokers = append(c.Cluster.Brokers, b)
			if b.Voter {
				c.Cluster.Voters = append(c.Cluster.Voters, b.ID)
			}
		}
		problems := c.Check(c.Facts).Problems
		i := slices.IndexFunc(problems, func(p api.HealthProblem) bool { return p.Kind == "voters_in_one_rack" })
		if (i >= 0) != (want != "") || i >= 0 && !strings.HasPrefix(problems[i].Why, want) {
			t.Errorf("%s: %+v, want %q", nodes, problems, want)
		}
	}
}
