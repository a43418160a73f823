package httpapi

import (
	"bytes"
	"encoding/json"
	"flag"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/log"
)

var update = flag.Bool("update", false, "write the files in testdata")

// TestJSON compares whole responses with testdata: other programs rely on the fields, so that only
// additions are allowed.
func TestJSON(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := three()
		f.apply("it is back", fenced(3, false))
		node, s := serve(t, f)
		s.Attach(Components{NodeID: 1, Metadata: f, Groups: fakeGroups{}})
		for name, path := range map[string]string{
			"cluster": "/v1/cluster", "topics": "/v1/topics?limit=1", "topic": "/v1/topics/orders", "groups": "/v1/groups", "group": "/v1/groups/a%2Fb",
		} {
			resp, err := node.client().Get(node.url(path))
			if err != nil {
				t.Fatal(err)
			}
			got, err := io.ReadAll(resp.Body)
			_ = resp.Body.Close()
			if err != nil {
				t.Fatal(err)
			}
			compareJSON(t, name, got)
		}
		since := time.Unix(50, 0).UTC()
		got, err := json.MarshalIndent(explained(f, 2, &replica.Status{
			Leads: true, LeaderEpoch: 2, LogStart: 5, LogEnd: 100, Durable: 90, HighWatermark: 80, Damaged: make([]log.Damage, 1), LeaseValid: true, Waiting: "waits",
			Proposal:  &replica.ProposalStatus{ISR: []kafka.BrokerID{1, 2, 3}, Reason: "broker 3 has caught up"},
			Followers: []replica.FollowerStatus{{Broker: 2, Connected: true, Since: since, Durable: 80}, {Broker: 3, Since: since, Durable: -1, Lagging: "slow"}},
		}, ""), "", "  ")
		if err != nil {
			t.Fatal(err)
		}
		compareJSON(t, "explain", append(got, '\n'))
	})
}

func compareJSON(t *testing.T, name string, got []byte) {
	t.Helper()
	file := filepath.Join("testdata", name+".json")
	if *update {
		if err := os.WriteFile(file, got, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(file); err != nil || !bytes.Equal(got, want) {
		t.Errorf("response differs from %s (%v); after an intended change: go test ./internal/node/http/httpapi -run TestJSON -update\n%s", file, err, got)
	}
}
