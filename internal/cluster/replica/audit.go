package replica

import (
	"sync"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/log"
)

// auditMax is the time for which a request for an audit is valid. Without a limit, a request that
// nobody has removed would start an audit after each restart.
const auditMax = 24 * time.Hour

// auditNow starts a requested audit, unless it was started before.
func (m *Manager) auditNow(image *metadata.Image, request string) {
	if request == m.audited {
		return
	}
	m.audited = request
	at, name, err := config.ParseAuditRequest(request)
	if err != nil || m.o.Clock.Now().Sub(at) > auditMax {
		return
	}
	var only *kafka.TopicID
	if name != "" {
		only = new(kafka.TopicID) // without such a topic, there is nothing to verify
		if topic := image.Topic(name); topic != nil {
			*only = topic.ID
		}
	}
	m.store.scrubNow(request, only)
}

// audit holds the results of comparisons and repairs of a partition's replicas.
type audit struct {
	sync.Mutex
	compared []Comparison
	last     time.Time // the last repair
	repairs  int

	repairing bool      // Partition.repair is running
	retry     time.Time // no attempt before this time, unless something changes
	obstacle  string    // the error of the last attempt, as logged
}

// audited returns the partition's audit, created if necessary: most partitions have none.
func (p *Partition) audited() *audit {
	if a := p.audit.Load(); a != nil {
		return a
	}
	p.audit.CompareAndSwap(nil, new(audit))
	return p.audit.Load()
}

func (a *audit) repaired(now time.Time) {
	a.Lock()
	defer a.Unlock()
	a.last, a.obstacle = now, ""
	a.compared = nil // these results were for the damaged records
	a.repairs++
}

// Audit reports the checks and repairs of a replica since this process started.
type Audit struct {
	Leads     bool
	Verified  time.Time // when all checksums were last compared; zero if not yet
	Damaged   []log.Damage
	Repairing bool      // the replica is damaged, or has not regained all its former records
	Alone     bool      // there is no other replica to repair it from
	Repaired  time.Time // the last repair; zero if there was none
	Repairs   int
	SetAside  bool // damaged files are kept until the replica is in sync
	// Compared has the results of the last comparison with the other replicas, sorted by broker. It
	// is empty unless this node led the partition at its last scrub.
	Compared []Comparison
}

// Audit returns the current state.
func (p *Partition) Audit() Audit {
	a := Audit{Verified: p.disk.Scrubbed(), Damaged: p.disk.Damaged(), Repairing: p.damaged.Load(), SetAside: p.disk.Aside()}
	_, _, a.Leads = p.Leader()
	p.mu.Lock()
	a.Alone = p.mu.meta != nil && len(p.mu.meta.Replicas) == 1
	p.mu.Unlock()
	if found := p.audit.Load(); found != nil {
		found.Lock()
		defer found.Unlock()
		a.Repaired, a.Repairs = found.last, found.repairs
		a.Compared = append(a.Compared, found.compared...)
	}
	return a
}
