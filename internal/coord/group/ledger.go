package group

import (
	"hash/fnv"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"chronik/internal/base/budget"
	"chronik/internal/base/cursor"
	"chronik/internal/coord/coordinator"
)

// A cluster collects abandoned groups over the years, and periodic work must not pay for them. So a
// machine keeps a ledger with each group's size and last use. It is updated after each operation,
// for the groups in the operation's records, and has four readers:
//
//   - the limits (budget.go) need the total size;
//   - expiry (expiry.go) needs the time of a group's last record;
//   - a scrape (census.go) reads the active groups, and the most recently used idle ones;
//   - a backup (changes.go) reads the chunks that have a new version.

// ledger has an account for each group of a machine.
type ledger struct {
	chunks  [chunksPerShard]chunk
	clock   *atomic.Uint64 // the last version of a chunk; shared by the machines of a node
	budget  *budget.Budget // may be nil
	touched []*account     // the accounts that settle has to update

	overdraft   *overdraft    // shared by the machines of a node
	memberBytes *atomic.Int64 // the size of all members; shared likewise
	large       *largeGroups  // shared likewise
	copying     bool          // the current operation stores offsets for a restore or a link

	active         map[string]struct{} // the groups that are not idle
	transacted     map[string]struct{} // the groups that have had offsets with committed.transacted
	newest         *account            // the head of a list of all accounts, by their last use
	idle           map[string]int64    // the number of idle groups, by type
	groups         int64
	offsets        int64
	bytes          int64
	ownMemberBytes int64 // this machine's part of memberBytes
}

// chunksPerShard balances the work for one changed group against the overhead of each chunk.
const chunksPerShard = 64

// chunk has the groups whose IDs have the same hash.
type chunk struct {
	version  uint64
	accounts map[string]*account
}

// account is a group's entry in the ledger.
type account struct {
	id           string // the one copy of the ID that the machine's maps share
	older, newer *account
	used         int64 // the time of the last record other than a tombstone, in milliseconds
	bytes        int64
	memberBytes  int64  // the part of bytes that the members take
	idleType     string // the group's type while it is idle, that is, in the state Empty
	offsets      int32  // committed offsets, or partitions of a share group
	touched      bool
}

func newLedger() ledger {
	return ledger{
		clock: new(atomic.Uint64), overdraft: new(overdraft), memberBytes: new(atomic.Int64), large: new(largeGroups),
		active: map[string]struct{}{}, transacted: map[string]struct{}{}, idle: map[string]int64{},
	}
}

func (l *ledger) chunkOf(id string) *chunk {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(id))                     // never fails
	return &l.chunks[hash.Sum32()>>16%chunksPerShard] // the low bits correlate with the shard
}

// find returns a group's account, or nil.
func (l *ledger) find(id string) *account { return l.chunkOf(id).accounts[id] }

// touch notes that the current operation changes a group, and returns the group's account.
func (l *ledger) touch(id string) *account {
	if n := len(l.touched); n > 0 && l.touched[n-1].id == id {
		return l.touched[n-1]
	}
	c := l.chunkOf(id)
	a := c.accounts[id]
	if a == nil {
		a = &account{id: strings.Clone(id)}
		put(&c.accounts, a.id, a)
		l.groups++
		l.budget.Add(1, 0)
	}
	if !a.touched {
		a.touched = true
		l.touched = append(l.touched, a)
		c.version = l.clock.Add(1)
	}
	return a
}

// put sets an element of a map that is allocated at its first use.
func put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}

// note touches the group of a record. All keys begin with their kind and the group's ID.
func (l *ledger) note(rec coordinator.Record, millis int64) {
	c := cursor.BigEndian(rec.Key)
	c.Skip(2)
	id := c.Bytes(int(c.Int16()))
	if c.Err() != nil {
		return
	}
	var a *account
	if n := len(l.touched); n > 0 && l.touched[n-1].id == string(id) { // saves a copy of the ID
		a = l.touched[n-1]
	} else {
		a = l.touch(string(id))
	}
	if rec.Value != nil {
		l.use(a, millis)
	}
}

// use makes an account the most recently used one.
func (l *ledger) use(a *account, millis int64) {
	a.used = max(a.used, millis)
	l.unlink(a)
	a.older = l.newest
	if l.newest != nil {
		l.newest.newer = a
	}
	l.newest = a
}

func (l *ledger) unlink(a *account) {
	if l.newest == a {
		l.newest = a.older
	}
	if a.newer != nil {
		a.newer.older = a.older
	}
	if a.older != nil {
		a.older.newer = a.newer
	}
	a.older, a.newer = nil, nil
}

// resize sets the size of an account.
func (l *ledger) resize(a *account, offsets int, bytes, memberBytes int64) {
	l.offsets += int64(offsets) - int64(a.offsets)
	l.large.resized(l, a.id, a.bytes, bytes)
	l.bytes += bytes - a.bytes
	l.budget.Add(0, bytes-a.bytes)
	l.ownMemberBytes += memberBytes - a.memberBytes
	l.memberBytes.Add(memberBytes - a.memberBytes)
	a.memberBytes = memberBytes
	a.offsets = int32(offsets)
	a.bytes = bytes
}

func (l *ledger) remove(a *account) {
	l.resize(a, 0, 0, 0)
	l.unlink(a)
	c := l.chunkOf(a.id)
	delete(c.accounts, a.id)
	if len(c.accounts) == 0 {
		c.accounts = nil
	}
	delete(l.transacted, a.id)
	l.groups--
	l.budget.Add(-1, 0)
}

// performed updates the ledger after an operation.
func (m *Machine) performed(records []coordinator.Record, now time.Time) {
	for _, rec := range records {
		m.ledger.note(rec, now.UnixMilli())
	}
	l := &m.ledger
	before := l.bytes
	m.attendance.advance(now.UnixMilli())
	m.settle()
	if l.bytes != before && !l.copying {
		l.overdraft.add(l.budget, l.bytes-before)
	}
	l.copying = false
}

// settle updates the accounts of the groups that were touched.
func (m *Machine) settle() {
	for _, a := range m.ledger.touched {
		a.touched = false
		m.settleAccount(a)
	}
	m.ledger.touched = slices.Delete(m.ledger.touched, 0, len(m.ledger.touched))
}

func (m *Machine) settleAccount(a *account) {
	l := &m.ledger
	_, wasActive := l.active[a.id]
	delete(l.active, a.id)
	if a.idleType != "" {
		l.idle[a.idleType]--
		a.idleType = ""
	}
	g := m.groupOf(a.id)
	hasMembers := g != nil && !isIdle(g)
	m.attendance.note(a.id, hasMembers)
	if !hasMembers {
		delete(m.quiet, a.id)
	}
	if g == nil && m.offsets[a.id] == nil {
		l.remove(a)
		return
	}
	offsets, bytes := m.sizeOf(a.id)
	l.resize(a, offsets, bytes, m.membersSize(a.id))
	if g == nil { // during a replay, while the group changes its type
		return
	}
	if hasMembers {
		l.active[a.id] = struct{}{}
		return
	}
	a.idleType = g.summary().groupType
	l.idle[a.idleType]++
	if wasActive {
		shrink(g)
		m.history.retire(a.id, l.active)
	}
}

// isIdle reports whether a group has no members and expects none. Unlike summary, it takes constant
// time.
func isIdle(g anyGroup) bool {
	if g, ok := g.(heartbeatGroup); ok {
		return len(g.base().order) == 0
	}
	return g.removable()
}

// shrink frees the empty maps of a group, since a Go map never shrinks. A classic group must be
// idle.
func shrink(g anyGroup) {
	switch g := g.(type) {
	case *classic:
		g.members = nil
		g.byID, g.static, g.supported = nil, nil, nil
		g.pendingJoin, g.pendingSync = nil, nil
	case *consumerGroup:
		g.members = shrunk(g.members)
		g.static = shrunk(g.static)
		g.targets = shrunk(g.targets)
		g.owners = shrunk(g.owners)
		g.regexes = shrunk(g.regexes)
	}
}

func shrunk[K comparable, V any](m map[K]V) map[K]V {
	if m != nil && len(m) == 0 {
		return map[K]V{}
	}
	return m
}
