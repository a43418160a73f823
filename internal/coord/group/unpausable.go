package group

import (
	"context"
	"encoding/base64"
	"fmt"
	"sync"
	"time"

	"chronik/internal/base/budget"
	"chronik/internal/coord/coordinator"
)

// Two kinds of consumers ignore a pause, although their group has no member that shows it: those
// that use assign(), and a Kafka Streams application that is stopped. This file has what the
// coordinator knows about them.

// Unjoined describes the commits of clients that are not members, as after assign(). A single one
// may as well be a reset by one of Kafka's tools. The operator's own commands do not count.
type Unjoined struct {
	Client  string // the client ID of the last commit
	Commits int64
	Ago     time.Duration // since the last commit
	// Interval is the last pause between commits, and Steady whether the one before was similar.
	// The commits of parallel tasks come together, so pauses below roundMin do not count.
	Interval time.Duration
	Steady   bool
}

const (
	roundMin = time.Second
	// unjoinedKept is the least time for which a group's commits are remembered.
	unjoinedKept = 15 * time.Minute
	// runsFor is the least time for which a paused group counts as running after a commit.
	runsFor = 30 * time.Second
)

type unjoinedGroup struct {
	Unjoined
	last    time.Time
	inPause int // the number of commits since the group was paused
}

// unjoinedGroups forgets groups without a timer: every unjoinedKept, recent replaces older.
type unjoinedGroups struct {
	recent, older map[string]*unjoinedGroup
	replaced      time.Time
}

func (u *unjoinedGroups) of(group string) *unjoinedGroup {
	if g := u.recent[group]; g != nil {
		return g
	}
	return u.older[group]
}

// noteUnjoined is called for each valid commit.
func (m *Machine) noteUnjoined(tx *coordinator.Tx, r *Commit) {
	if r.MemberID != "" || r.Operator || r.By == (budget.Client{}) {
		return
	}
	all := &m.unjoined
	if tx.Now.Sub(all.replaced) >= unjoinedKept {
		*all = unjoinedGroups{older: all.recent, replaced: tx.Now}
	}
	g := all.of(r.Group)
	if g == nil {
		g = &unjoinedGroup{last: tx.Now}
	}
	put(&all.recent, r.Group, g)
	if pause := tx.Now.Sub(g.last); pause >= roundMin {
		g.Steady = pause < 2*g.Interval && g.Interval < 2*pause
		g.Interval = pause
	}
	g.Client = r.By.ID
	g.Commits++
	g.last = tx.Now
	g.inPause++
	if !m.isPaused(r.Group) {
		g.inPause = 0
	}
}

// unjoinedOf returns nil if a group has members, or no recent commits of other clients.
func (m *Machine) unjoinedOf(group string, now time.Time) *Unjoined {
	g := m.unjoined.of(group)
	if g == nil || !isIdle(m.groupOf(group)) {
		return nil
	}
	u := g.Unjoined
	u.Ago = now.Sub(g.last)
	return &u
}

func (m *Machine) isPaused(group string) bool { return m.paused != nil && m.paused(group) }

// Running says why a paused group runs all the same. The zero value means that it does not.
type Running struct {
	why   string
	until time.Time // when the evidence is too old; zero for never
}

// Why returns the reason; "" if the group is not known to run.
func (r Running) Why(now time.Time) string {
	if !r.until.IsZero() && now.After(r.until) {
		return ""
	}
	return r.why
}

func (m *Machine) running(group string) Running {
	if !m.isPaused(group) {
		return Running{}
	}
	if !isIdle(m.groupOf(group)) {
		return Running{why: m.unfit(group)}
	}
	g := m.unjoined.of(group)
	if g == nil || g.inPause < 2 {
		return Running{}
	}
	return Running{
		why:   fmt.Sprintf("the client %.100q commits without being a member, as after assign()", g.Client),
		until: g.last.Add(max(runsFor, 2*g.Interval)),
	}
}

const (
	// runningWait bounds Service.Running, which only adds to a list of pauses.
	runningWait = 500 * time.Millisecond
	// runningAsksMax is the number of coordinators' answers that Service.Running awaits at a time.
	runningAsksMax = 16
)

// Running returns, for each of some paused groups, why it runs all the same. The reason is "" if it
// does not, or if its coordinator does not say so in time.
func (s *Service) Running(ctx context.Context, groups []string) []string {
	ctx, cancel := context.WithTimeout(ctx, runningWait)
	defer cancel()
	reasons := make([]string, len(groups))
	var asks sync.WaitGroup
	for first := range min(len(groups), runningAsksMax) {
		asks.Go(func() {
			for i := first; i < len(groups) && ctx.Err() == nil; i += runningAsksMax {
				if status, err := s.Operate(ctx, &Operation{Group: []byte(groups[i])}); err == nil {
					reasons[i] = status.Runs
				}
			}
		})
	}
	asks.Wait()
	return reasons
}

// wasStreams reports whether the last members of an empty classic group were those of a Kafka
// Streams application. The group's record does not say so, but their commits do.
func (m *Machine) wasStreams(g *classic) bool {
	if g.lastProtocol != nil {
		return *g.lastProtocol == StreamsAssignor
	}
	var newest *committed
	for _, c := range m.offsets[g.id].all() {
		if !c.marked && (newest == nil || c.commitTime > newest.commitTime) {
			newest = c
		}
	}
	return newest != nil && isStreamsMetadata(newest.metadata)
}

// isStreamsMetadata recognizes what Kafka Streams commits with an offset: in base64, a version and
// the partition's time in milliseconds, and from version 2 on what its processors add.
func isStreamsMetadata(text string) bool {
	b, err := base64.StdEncoding.DecodeString(text)
	if err != nil || len(b) < 9 || b[1] != 0 && b[1] != 0xff {
		return false
	}
	return b[0] == 2 || b[0] == 1 && len(b) == 9
}
