package cluster

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
)

func TestUpgradeWarnsOfLowerMinInsync(t *testing.T) {
	for _, tc := range []struct {
		applies, own string // own has the setting of each node
		warns        bool
	}{{"2", "1 1 1", true}, {"2", "1 2 1", false}, {"1", "1 1 1", false}} {
		var nodes []admin.Config
		for own := range strings.FieldsSeq(tc.own) {
			nodes = append(nodes, admin.Config{Keys: []kmsg.DescribeConfigsResponseResourceConfig{{
				Name: metadata.MinInsyncReplicasKey, Value: &tc.applies,
				ConfigSynonyms: []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{{Value: &own}},
			}}})
		}
		if got := loweredMinInsync(nodes); (got != "") != tc.warns || tc.warns && !strings.Contains(got, "from 2 to 1") {
			t.Errorf("%+v: %q", tc, got)
		}
	}
}
