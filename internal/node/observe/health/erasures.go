package health

import (
	"fmt"
	"strings"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
)

// erasureSlack is how much longer than backup.keep.ms a receipt may take. Packs and the replacement
// of backups add less than three hours.
const erasureSlack = 6 * time.Hour

// lateErasures names the oldest erasure that is overdue or needs an operator. A standby checks no
// receipts, so it leaves them to the primary.
func (f *Facts) lateErasures() []api.HealthProblem {
	if f.Image.Follows() != "" {
		return nil
	}
	var first Finding
	more := 0
	for e := range f.Image.PendingErasures() {
		switch finding := f.lateErasure(e); {
		case finding.Kind == nil:
		case first.Kind == nil:
			first = finding
		default:
			more++
		}
	}
	if first.Kind == nil {
		return nil
	}
	if more > 0 {
		first.Why += "; see also " + human.Count(more, "later erasure")
	}
	return first.inCluster()
}

// lateErasure returns no Kind during an ordinary wait.
func (f *Facts) lateErasure(e *metadata.Erasure) Finding {
	var waits []string
	for _, p := range e.Places {
		if p.Done.IsZero() {
			waits = append(waits, p.Name+": "+p.Waiting)
		}
	}
	why := strings.Join(waits, "; ")
	id := fmt.Sprint(e.ID)
	if strings.Contains(why, metadata.NeedsOperator) {
		return Finding{Kind: erasureStuck.with("{erasure}", id), Why: why}
	}
	if due := e.Time.Add(f.Image.Keep()).Add(erasureSlack); f.Now.After(due) {
		return Finding{Kind: erasureLate.with("{erasure}", id), Since: due, Why: why}
	}
	return Finding{}
}
