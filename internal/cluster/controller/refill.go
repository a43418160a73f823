package controller

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path"
	"time"

	"go.etcd.io/raft/v3"
	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/compat"
	"chronik/internal/storage/wal"
)

// refill is the state of a member whose metadata WAL has lost entries, until a leader has sent them
// again.
//
// Suppose that nodes 1 and 2 have committed entry 50 while node 3 was down, and that the WAL of
// node 1 is then cut after entry 48. Nodes 1 and 3 could elect each other, and overwrite entry 50.
// But the mark of node 1 still names entry 50. So node 1 votes only for a log that reaches so far,
// just as it would have before, and does not lead. The cluster waits for node 2, which refills
// both.
type refill struct {
	floor entryID // the last entry before the loss; zero if nothing is lost
	// unbounded means that the mark itself is lost, so that any entry or vote may be lost, too. The
	// node votes for nobody until a leader has refilled it, or until it has seen where the logs of
	// all other voters end.
	unbounded bool
	votedUpTo uint64 // the last term in which this node may have cast a vote that it has lost
	warned    time.Time
	rejected  uint64 // the index of the last append that was rejected since the last tick

	sent map[uint64]time.Time // on the leader: when it last sent a snapshot to refill a member
}

const (
	refillRetry = time.Second      // time between two snapshots for one member
	refillWarn  = 10 * time.Second // time between two warnings of a node that waits
)

// Notices are rejections of an append that Raft never sees. Their context says what they mean.
const (
	noticeRefill   = "refill"
	noticeDiverged = "diverged"
)

var errIncomplete = errors.New("the metadata WAL is incomplete")

func (f *refill) active() bool { return f.unbounded || f.floor != entryID{} }

// reach returns the highest index that the WAL may have had.
func (f *refill) reach() uint64 {
	if f.unbounded {
		return math.MaxUint64
	}
	return f.floor.index
}

// isDamage reports whether an error means that the WAL has lost data.
func isDamage(err error) bool {
	return errors.Is(err, errIncomplete) || errors.As(err, new(*wal.CorruptionError))
}

// advised adds the next step to an error that reports damage.
func advised(err error) error {
	if !isDamage(err) {
		return err
	}
	return fmt.Errorf("%w; %s", err, restoreAdvice)
}

// refills reports whether other voters can refill a node with this mark.
func (o *Options) refills(m mark) bool {
	return o.Transport != nil && o.Joined && m.exists() && !m.alone
}

// startOver moves a damaged WAL aside and opens an empty one, if other voters can refill it.
// Otherwise it returns damage.
func (c *Controller) startOver(damage error) (*journal, *recovered, error) {
	o := &c.o
	m, err := o.ownMark()
	if err != nil || !o.refills(m) {
		return nil, nil, errors.Join(damage, err)
	}
	aside := o.Dir + ".damaged"
	for n := 2; ; n++ {
		if _, err := o.FS.Stat(aside); errors.Is(err, fs.ErrNotExist) {
			break
		} else if err != nil {
			return nil, nil, errors.Join(damage, err)
		}
		aside = fmt.Sprintf("%s.damaged.%d", o.Dir, n)
	}
	if err := o.FS.Rename(o.Dir, aside); err != nil {
		return nil, nil, errors.Join(damage, err)
	}
	if err := o.FS.SyncDir(path.Dir(o.Dir)); err != nil {
		return nil, nil, errors.Join(damage, err)
	}
	cause := error(errIncomplete)
	if corruption, ok := errors.AsType[*wal.CorruptionError](damage); ok {
		cause = corruption
	}
	o.Logger.Error("the metadata WAL is damaged, and was moved aside; the other voters refill it. Check the disk, and delete the "+
		"moved files once this node serves", "to", aside, "error", cause)
	return openJournal(o, c.durable, c.failed)
}

// loss returns an error if the WAL lacks entries that its mark names.
func (r *recovered) loss(dir string, m mark) error {
	if !r.lastEntry().before(m.last) {
		return nil
	}
	next := "at the next start, the other voters refill it"
	if m.alone {
		next = "restore the whole data directory from a backup, or remove " + markName(dir) + " to go on without these changes"
	}
	return fmt.Errorf("the metadata WAL in %s ends at %v, but had reached %v: %s", dir, r.lastEntry(), m.last, next)
}

// compareMark returns what the WAL has lost, and restores a lost term and vote in r.
func (o *Options) compareMark(r *recovered, m mark) (refill, error) {
	if !m.exists() {
		unbounded := o.Transport != nil && o.Joined && r.image.Has(compat.MetadataMarks)
		if unbounded {
			o.Logger.Warn("the mark of the metadata WAL is missing or damaged, so the WAL may be incomplete; "+
				"this node votes again once it has heard a controller or all other voters", "file", markName(o.Dir))
		}
		return refill{unbounded: unbounded}, nil
	}
	if hs := r.hardState; m.term > hs.GetTerm() || m.term == hs.GetTerm() && hs.GetVote() == raft.None {
		hs.Term, hs.Vote = &m.term, &m.vote
	}
	err := r.loss(o.Dir, m)
	if err == nil || m.alone {
		return refill{}, err
	}
	o.Logger.Error("the metadata WAL has lost entries; the other voters refill it. Check the disk",
		"dir", o.Dir, "end", r.lastEntry().String(), "reached", m.last.String())
	return refill{floor: m.last}, nil
}

// abstains reports whether a message must be dropped, because it would let this node lead or vote
// on the strength of a log that may have lost entries. The node still asks for pre-votes, which
// bind nobody, and show the others where its log ends.
func (l *loop) abstains(m *raftpb.Message) bool {
	f := &l.refill
	switch m.GetType() {
	case raftpb.MsgPreVoteResp:
		return !m.GetReject() && (f.active() || l.premature(l.stored))
	case raftpb.MsgTimeoutNow:
		return f.active()
	case raftpb.MsgPreVote, raftpb.MsgVote:
		candidate := entryID{m.GetLogTerm(), m.GetIndex()}
		return f.unbounded || candidate.before(f.floor) || m.GetTerm() <= f.votedUpTo || l.premature(candidate)
	}
	return false
}

// nameFloor makes a pre-vote show how far the log had come before its loss. Otherwise two damaged
// voters would convince each other that the entry was never committed.
func (f refill) nameFloor(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgPreVote && (entryID{m.GetLogTerm(), m.GetIndex()}).before(f.floor) {
		m.LogTerm = &f.floor.term
		m.Index = &f.floor.index
	}
}

// boundRefill limits a loss once all other voters have shown their logs. Any committed entry is in
// one of these, and any vote was for one of their terms. That takes the place of a lost mark, and
// ends the wait for an entry that only this node had.
func (l *loop) boundRefill() {
	f := &l.refill
	if !f.active() || len(l.unheard()) > 0 {
		return
	}
	newest := l.newestShown()
	if !f.unbounded {
		if newest.last != (entryID{}) && newest.last.before(f.floor) { // an empty WAL knows no voters
			f.floor = newest.last
		}
		return
	}
	*f = refill{floor: newest.last, votedUpTo: newest.term}
	if newest.term > l.node.BasicStatus().GetTerm() { // so that this node's own campaign is for a later term
		l.respond([]*raftpb.Message{{Type: raftpb.MsgAppResp.Enum(), From: &l.id, To: &l.id, Term: &newest.term}})
	}
	l.hasten()
}

// endRefill lets this node vote and lead as usual, once it has everything again.
func (l *loop) endRefill() {
	f := &l.refill
	if f.unbounded && !l.registered() {
		l.boundRefill()
		l.ready()
	}
	switch {
	case !f.active():
	case f.unbounded && l.registered():
		*f = refill{votedUpTo: l.hardState.GetTerm()}
		l.writeMark()
	case !f.unbounded && !l.stored.before(f.floor) && l.appending == 0:
		f.floor = entryID{}
		l.o.Logger.Info("the metadata WAL is complete", "end", l.stored.String())
		l.writeMark()
	default:
		l.warnRefill()
	}
}

// registered reports whether this node has applied its own process's registration, and with it all
// entries that were committed when the process started.
func (l *loop) registered() bool {
	b, own := l.image.Broker(l.o.NodeID), l.process.Load()
	return b != nil && own != nil && b.Incarnation == *own
}

// writeMark updates the mark, which only a payload can do.
func (l *loop) writeMark() {
	if err := l.saveHardState(); err != nil {
		l.fail(err)
	}
}

// warnRefill says what this node waits for, while there is no leader.
func (l *loop) warnRefill() {
	f, now := &l.refill, l.o.Clock.Now()
	if l.known != raft.None || now.Sub(l.leaderSeen) < refillWarn/2 || now.Sub(f.warned) < refillWarn {
		return
	}
	f.warned = now
	advice := "start all other voters; if they are lost for good, see `chronik recover --help`"
	switch {
	case l.image.Offset() == 0:
		advice = "start all other voters; if they all run or are lost for good, see `chronik recover --help`"
	case !f.unbounded:
		advice += "; if all voters run, none has the entries: remove " + markName(l.o.Dir) + " and restart this node, to go on without them"
	}
	l.o.Logger.Warn("this node may have lost committed metadata, and waits for a voter that has them: " + advice)
}

// askForRefill handles a leader's heartbeat during a refill.
//
// The leader remembers what this node had acknowledged, and Raft neither sends these entries again
// nor checks the heartbeat's commit index against the log. Where they were, the WAL may now even
// have older entries that they had replaced. So the index is ignored, and the leader is asked for a
// snapshot.
func (l *loop) askForRefill(m *raftpb.Message) {
	if !l.refill.active() || m.GetType() != raftpb.MsgHeartbeat {
		return
	}
	if own := l.node.BasicStatus().GetCommit(); m.GetCommit() > own {
		m.Commit = &own
		l.notify(m, noticeRefill)
	}
}

// repeatsRejection reports whether m rejects the same append as the last one in this tick. A leader
// that remembers more of this node than it has repeats that append at once after each rejection.
func (f *refill) repeatsRejection(m *raftpb.Message) bool {
	if !f.active() || m.GetType() != raftpb.MsgAppResp || !m.GetReject() || len(m.GetContext()) > 0 {
		return false
	}
	repeats := m.GetIndex() == f.rejected
	f.rejected = m.GetIndex()
	return repeats
}

// notify answers a leader's message with a notice.
func (l *loop) notify(m *raftpb.Message, notice string) {
	l.send(&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: &l.id, To: m.From, Term: m.Term, Reject: new(true), Context: []byte(notice)})
}

// takeNotice handles a message if it is a notice.
func (l *loop) takeNotice(m *raftpb.Message) bool {
	if m.GetType() != raftpb.MsgAppResp || len(m.GetContext()) == 0 {
		return false
	}
	switch string(m.GetContext()) {
	case noticeRefill:
		l.sendRefill(m.GetFrom())
	case noticeDiverged:
		l.noteDiverged(m.GetFrom())
	}
	return true
}

// sendRefill sends the applied image to a member that has lost entries.
func (l *loop) sendRefill(to uint64) {
	f, now := &l.refill, l.o.Clock.Now()
	if l.leading == 0 || now.Sub(f.sent[to]) < refillRetry {
		return
	}
	if f.sent == nil {
		f.sent = map[uint64]time.Time{}
	}
	f.sent[to] = now
	snapshot, err := l.storage.Snapshot()
	if err != nil {
		l.fail(err)
		return
	}
	l.send(&raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: &l.id, To: &to, Term: new(l.leading), Snapshot: snapshot})
}
