package dev

import (
	"io"
	"strings"
	"testing"
	"time"

	"chronik/internal/cli/devcluster"
	"chronik/internal/node/http/api"
)

func TestDevPanelFits(t *testing.T) {
	laid := []devcluster.Node{{ID: 1, Kafka: "127.0.0.1:9092", HTTP: "127.0.0.1:6092"}, {ID: 2, Kafka: "127.0.0.1:9093", HTTP: "127.0.0.1:6093"}}
	s := newDevScreen(io.Discard, laid, nil)
	now := time.Unix(1000, 0)
	s.now = func() time.Time { return now }
	for _, n := range laid {
		s.mu.status[n.ID] = devcluster.Status{Node: n, State: devcluster.Serving, Pid: 7, Since: now.Add(-time.Minute)}
	}
	offset := api.ClusterView{Controller: 2, Offset: 12, Topics: 3, Health: api.Health{Partitions: 9, UnderReplicated: 4}, Brokers: []api.BrokerView{
		{ID: 1, State: api.StateLive, Since: now.Add(-90 * time.Second), Leads: 5, Replicas: 9, InSync: 9}, {ID: 2, State: api.StateFenced, Since: now}}}
	s.mu.views[1] = &offset
	want := `
1 of 2 live, controller 2, 9 partitions: 0 offline, 4 under-replicated
NODE  STATE               FOR    LEADS  IN SYNC  METADATA     PROCESS  KAFKA           HTTP
1     live                1m30s  5      9 of 9   12           7        127.0.0.1:9092  127.0.0.1:6092
2     fenced, controller  0s     0      0 of 0   no response  7        127.0.0.1:9093  127.0.0.1:6093`
	if got := strings.Join(s.panelLocked(), "\n"); got != want {
		t.Errorf("the panel is\n%s\nwant\n%s", got, want)
	}
	for _, size := range [][2]int{{200, 50}, {40, 4}, {10, 2}, {1, 1}} {
		panel := fit(s.panelLocked(), size[0], size[1])
		for _, line := range panel {
			if len(line) >= max(size[0], 1) {
				t.Errorf("%q does not fit %d columns", line, size[0])
			}
		}
		if len(panel) >= size[1] && size[1] > 0 {
			t.Errorf("%d lines do not fit %d", len(panel), size[1])
		}
	}
}
