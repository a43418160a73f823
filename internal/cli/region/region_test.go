package region

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"chronik/internal/node/http/api"
)

func TestRegionLag(t *testing.T) {
	var out bytes.Buffer
	if err := printRegion(&out, &api.RegionView{Follows: "a", Cluster: "a", LagSeconds: new(2.5), LagBytes: 100}); err != nil || !strings.Contains(out.String(), "lag       2.5 s, 100 B\n") {
		t.Errorf("%v\n%s", err, &out)
	}
}

func TestStatusNamesKeptTopics(t *testing.T) {
	last := time.Date(2026, 3, 4, 5, 6, 7, 0, time.Local)
	var out bytes.Buffer
	kept := []api.KeptTopicView{{Topic: "clicks", LastRecord: &last}}
	err := printRegion(&out, &api.RegionView{Follows: "a", Kept: kept})
	for _, want := range []string{"kept      clicks ", "2026-03-04 05:06:07", "'chronik region erase clicks'"} {
		if err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("%v, want %q in\n%s", err, want, &out)
		}
	}
}
