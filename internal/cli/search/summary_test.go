package search

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"chronik/internal/node/http/api"
)

func TestSummaryOfPages(t *testing.T) {
	sum := newSummary()
	missing := []api.MissingView{{Topic: "t", Partition: 1, To: -1, Reason: "no leader"}}
	for _, c := range []api.CoveredView{{Topic: "t", To: 60, Read: 60}, {Topic: "t", From: 40, To: 100, Read: 60}} {
		sum.add(&api.SearchView{Records: make([]api.FoundRecord, 2), Covered: []api.CoveredView{c}, Missing: missing})
	}
	var notes strings.Builder
	cmd := &cobra.Command{}
	cmd.SetErr(&notes)
	err := sum.print(cmd)
	if got := notes.String(); err == nil || !strings.Contains(got, "4 records; searched 100 offsets") ||
		strings.Count(got, "no leader") != 1 {
		t.Errorf("%v:\n%s", err, got)
	}
}
