package takeover

import (
	"strings"
	"testing"
	"time"

	"chronik/internal/node/http/api"
	"chronik/internal/remote/ownership"
)

// No record is said not to be lost unless the nodes have reported, and nothing else is missing.
func TestUnknownLoss(t *testing.T) {
	at := new(time.Now())
	for want, r := range map[string]api.RestoreView{
		"no record is known to be lost; what": {Reported: at},
		"no record of the other topics":       {Reported: at, EmptyTopics: []string{"local"}},
		"what the original":                   {Reported: at, Skipped: []api.SkippedView{{}}},
		"more records may be lost":            {},
	} {
		if got := unknownLoss(&r); !strings.HasPrefix(got, want) {
			t.Errorf("%+v: %q, want %q", r, got, want)
		}
	}
}

// The result of an earlier promotion is not that of a cluster that was rolled back to before it.
func TestOutdatedResult(t *testing.T) {
	for fenced, want := range map[string]bool{"": false, "the cluster is being restored from the bucket": false,
		ownership.ErrSuperseded.Error() + ": claim 3": true, ownership.ErrFenced.Error(): true} {
		if err := Outdated(&api.BackupsView{Fenced: fenced}); (err != nil) != want {
			t.Errorf("fenced by %q: %v", fenced, err)
		}
	}
}
