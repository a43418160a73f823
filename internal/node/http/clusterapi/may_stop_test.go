package clusterapi

import (
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/node/observe/health"
)

func TestQuorumApart(t *testing.T) {
	type ids = []kafka.BrokerID
	type told = map[kafka.BrokerID]health.Fitness
	for _, c := range []struct {
		name    string
		left    ids
		voters  int
		told    told
		refused bool
	}{
		{"nobody has answered", ids{1, 2}, 3, nil, false},
		{"one of the two has noticed", ids{1, 2}, 3, told{2: {Apart: ids{1}}}, true},
		{"the node that stops is apart", ids{1, 2}, 3, told{2: {Apart: ids{3}}}, false},
		{"too few are left, which is another reason", ids{1}, 3, nil, false},
		{"one of four is cut off", ids{1, 2, 3, 4}, 5, told{1: {Apart: ids{2, 3, 4}}}, false},
		{"two pairs", ids{1, 2, 3, 4}, 5, told{1: {Apart: ids{3, 4}}, 2: {Apart: ids{3, 4}}}, true},
	} {
		if reasons := quorumApart(c.left, c.voters, c.told); (len(reasons) > 0) != c.refused {
			t.Errorf("%s: %q", c.name, reasons)
		}
	}
}
