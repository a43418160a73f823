package cluster

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

func TestUncleanElectionOfSchemasWarns(t *testing.T) {
	for _, tc := range []struct {
		topic          string
		err            error
		unclean, warns bool
	}{
		{"_schemas", nil, true, true},
		{"_schemas", nil, false, false},
		{"_schemas", kerr.ElectionNotNeeded, true, false},
		{"orders", nil, true, false},
	} {
		var out strings.Builder
		cmd := &cobra.Command{}
		cmd.SetOut(&out)
		cmd.SetErr(&out)
		err := printElection(cmd, kadm.ElectLeadersResults{tc.topic: {0: {Topic: tc.topic, Err: tc.err}}}, tc.unclean, false)
		if err != nil || strings.Contains(out.String(), "IDs of lost schemas") != tc.warns {
			t.Errorf("%+v: %v: %s", tc, err, &out)
		}
	}
}
