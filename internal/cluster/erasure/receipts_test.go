package erasure

import (
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

func TestAPlaceIsDoneOnlyOnProof(t *testing.T) {
	img, e := metadata.Empty(), &metadata.Erasure{ID: 7}
	layout := img.ErasureLayout(e)
	says := func(layout uint64, f Finding) reply {
		r := report{Layout: layout, Places: map[string]Finding{metadata.PlaceReplicas: f}}
		return reply{node: 2, answer: &answer{Erasures: map[metadata.ErasureID]report{e.ID: r}}}
	}
	clean := says(layout, Finding{Version: 1})
	for name, c := range map[string]struct {
		first, second reply
		want          string
	}{
		"clean twice":          {clean, clean, ""},
		"clean only now":       {says(layout, Finding{Waiting: "a copy", Version: 1}), clean, "a copy"},
		"clean only before":    {clean, says(layout, Finding{Waiting: "a copy", Version: 1}), "a copy"},
		"a copy came and went": {clean, says(layout, Finding{Version: 2}), changing},
		"another layout":       {says(layout+1, Finding{Version: 1}), clean, changing},
		"no such erasure":      {clean, reply{answer: &answer{}}, changing},
		"silent":               {clean, reply{silent: "node 2 is down"}, "node 2 is down"},
	} {
		first := clean
		first.node = kafka.BrokerID(1)
		got := judge(img, e, []reply{first, c.first}, []reply{first, c.second}).Waiting
		if got[metadata.PlaceReplicas] != c.want || got[metadata.PlaceBucket] == "" || got[metadata.PlaceTables] == "" {
			t.Errorf("%s: got %q, want %q, and that the places without a check wait", name, got, c.want)
		}
	}
}
