package replica

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/storage/log"
)

// compareRPC is described in internal/cluster/peer/format-peer.md. The action of the request
// decides the type of the response.
var compareRPC = peer.RPC[*compareRequest, []byte]{
	Method: peer.CompareReplica, Request: peer.Binary((*compareRequest).encode, decodeCompareRequest), Response: peer.Raw,
}

type compareAction uint8

const (
	askDigest    compareAction = 0 // asks for the digest of the batches in [from, to)
	askBatches   compareAction = 1 // asks for the fingerprints of the batches in [from, to)
	markDamaged  compareAction = 2 // tells the replica that its copy, with the digest sum, is wrong in [first, end)
	askRecords   compareAction = 3 // asks for the batches in [from, to); sent by any replica
	askIntact    compareAction = 4 // asks how far the records in [from, to) are intact; sent by a follower
	askPiece     compareAction = 5 // like askRecords, with what a compacted range needs
	askAborted   compareAction = 6 // asks for the aborted transactions in [from, to)
	askEpochs    compareAction = 7 // asks for the leader epochs of the records up to to
	noteRepair   compareAction = 8 // asks for a comparison once all replicas are in sync
	askCompacted compareAction = 9 // asks for log.Log.EverCompactedBelow

	askCommitted    compareAction = 10 // like askPiece, up to the high watermark
	askLeaderEpochs compareAction = 11 // asks the leader for all its epochs, and its log end
	askNextIntact   compareAction = 12 // asks for the first offset in [from, to] that may be intact
)

type compareRequest struct {
	action     compareAction
	id         kafka.TopicPartition
	epoch      kafka.LeaderEpoch
	from, to   kafka.Offset
	first, end kafka.Offset
	sum        [sha256.Size]byte // with askDigest and askBatches, the sender's listDigest
	reason     string
}

// recordsRequest asks for about maxBytes of the batches in [from, to). The size takes the place of
// first, which releases before 0.15.0 ignore in this action: they send up to mendBytesMax.
func recordsRequest(id kafka.TopicPartition, from, to kafka.Offset, maxBytes int) *compareRequest {
	return &compareRequest{action: askRecords, id: id, from: from, to: to, first: kafka.Offset(maxBytes)}
}

// maxBytes returns the size of the answer that a request for records allows.
func (q *compareRequest) maxBytes() int {
	if q.first <= 0 {
		return mendBytesMax
	}
	return int(min(q.first, mendBytesMax))
}

const (
	compareRequestSize = 1 + 16 + 4 + 4 + 4*8 + sha256.Size
	fingerprintSize    = 8 + 8 + 4 + 4 + 4
)

var errCompareMessage = errors.New("invalid message about a comparison of replicas")

func (q *compareRequest) encode() []byte {
	le := binary.LittleEndian
	b := append(make([]byte, 0, compareRequestSize+len(q.reason)), byte(q.action))
	b = append(b, q.id.Topic[:]...)
	b = le.AppendUint32(b, uint32(q.id.Partition))
	b = le.AppendUint32(b, uint32(q.epoch))
	for _, o := range []kafka.Offset{q.from, q.to, q.first, q.end} {
		b = le.AppendUint64(b, uint64(o))
	}
	return append(append(b, q.sum[:]...), q.reason...)
}

func decodeCompareRequest(b []byte) (*compareRequest, error) {
	c := cursor.LittleEndian(b)
	q := &compareRequest{action: compareAction(c.Uint8()), id: c.TopicPartition(), epoch: c.LeaderEpoch()}
	q.from, q.to, q.first, q.end = c.Offset(), c.Offset(), c.Offset(), c.Offset()
	copy(q.sum[:], c.Bytes(sha256.Size))
	q.reason = string(c.Rest())
	if c.Err() != nil || q.action > askNextIntact {
		return nil, errCompareMessage
	}
	return q, nil
}

func appendFingerprints(b []byte, all []log.Fingerprint) []byte {
	le := binary.LittleEndian
	for _, f := range all {
		b = le.AppendUint64(b, uint64(f.Base))
		b = le.AppendUint64(b, uint64(f.Next))
		b = le.AppendUint32(b, uint32(f.Epoch))
		b = le.AppendUint32(b, uint32(f.Size))
		b = le.AppendUint32(b, f.CRC)
	}
	return b
}

func (c *rangeCopy) digest() [sha256.Size]byte {
	return sha256.Sum256(appendFingerprints(make([]byte, 0, len(c.batches)*fingerprintSize), c.batches))
}

// encode encodes a copy of a range. It includes the fingerprints only if whole is set.
func (c *rangeCopy) encode(whole bool) []byte {
	le := binary.LittleEndian
	b := le.AppendUint64(nil, uint64(c.from))
	gaps := byte(0)
	if c.gaps {
		gaps = 1
	}
	sum := c.digest()
	b = append(append(b, gaps), sum[:]...)
	if !whole {
		return le.AppendUint32(b, 0)
	}
	return appendFingerprints(le.AppendUint32(b, uint32(len(c.batches))), c.batches)
}

func decodeRangeCopy(b []byte) (rangeCopy, error) {
	c := cursor.LittleEndian(b)
	theirs := rangeCopy{from: c.Offset(), gaps: c.Uint8() != 0}
	copy(theirs.sum[:], c.Bytes(sha256.Size))
	for range c.Count(uint64(c.Uint32()), fingerprintSize) {
		f := log.Fingerprint{Base: c.Offset(), Next: c.Offset(), Epoch: c.LeaderEpoch(), Size: c.Int32(), CRC: c.Uint32()}
		theirs.batches = append(theirs.batches, f)
	}
	if c.Done() != nil {
		return rangeCopy{}, errCompareMessage
	}
	return theirs, nil
}

// ServePeers begins to answer leaders that compare their replicas with this node's, replicas that
// are damaged, nodes without a lease, and followers with a full disk.
func (m *Manager) ServePeers() {
	if m.node.peers != nil {
		compareRPC.Handle(m.node.peers, m.serveComparison)
		vouchRPC.Handle(m.node.peers, m.serveVouch)
		spaceRPC.Handle(m.node.peers, m.serveSpace)
	}
}

func (m *Manager) serveComparison(_ context.Context, _ peer.Identity, q *compareRequest) ([]byte, error) {
	p, err := m.Partition(q.id)
	if err != nil {
		return nil, err
	}
	switch q.action {
	case askRecords:
		piece, err := p.readPiece(min(p.disk.PastPresumed(q.from), q.to), q.to, q.maxBytes()) // see noneHas
		return piece.Batches, err
	case askPiece:
		piece, err := p.readPiece(q.from, q.to, mendBytesMax)
		return encodePiece(&piece), err
	case askCommitted:
		piece, err := p.readPiece(max(q.from, p.disk.LogStart()), p.HighWatermark(), mendBytesMax)
		return encodePiece(&piece), err
	case askLeaderEpochs:
		return p.answerLeaderEpochs()
	case askNextIntact:
		return p.answerNextIntact(q.from, q.to), nil
	case askIntact:
		return p.answerIntact(q.from, q.to)
	case askEpochs:
		return p.answerEpochs(q.from, q.to)
	case askCompacted:
		return p.answerCompacted()
	case noteRepair:
		p.compareSoon()
		return nil, nil
	}
	if err := p.checkFollower(q.epoch); err != nil {
		return nil, err
	}
	if end := p.disk.LogEnd(); q.to > end {
		return nil, kafka.ErrOffsetOutOfRange.With("its log ends at offset %d", end)
	}
	l, err := p.disk.Log()
	if err != nil {
		return nil, err
	}
	if q.action == askAborted && p.damaged.Load() {
		return nil, kafka.ErrCorruptMessage.With("its replica is damaged")
	}
	if q.action == askAborted {
		aborted, err := l.AbortedTransactions(q.from, q.to)
		return log.AppendAborted(nil, aborted), err
	}
	own := rangeCopy{from: max(q.from, p.disk.LogStart()), to: q.to}
	if own.erased, err = p.fingerprints(l, &own, compareBatches+1); err != nil {
		p.ScrubIfCorrupt(err)
		return nil, err
	}
	if q.action != markDamaged && q.sum != listDigest(own.erased, q.from, q.to) {
		return nil, kafka.ErrOffsetNotAvailable.With("an erasure has only just begun there")
	}
	if q.action == askDigest {
		return own.encode(false), nil
	}
	if err := l.VerifyRange(own.from, own.to); err != nil {
		p.ScrubIfCorrupt(err)
		return nil, err
	}
	if q.action == markDamaged && own.digest() == q.sum { // a different digest means that the range has changed since the comparison
		if err := p.markOutvoted(&own, q.first, q.end, q.reason); err != nil {
			return nil, err
		}
	}
	return own.encode(q.action == askBatches), nil
}

// auditMax is how long a request for an audit (config.AuditKey) outlasts restarts. Without a limit,
// a request that nobody has removed would start an audit after each restart.
const auditMax = 24 * time.Hour

// skipOldAudit ignores an expired request that the node finds at its start. Requests that arrive
// later are new whatever their time says, because the sender's clock or this node's may be wrong.
func (m *Manager) skipOldAudit(image *metadata.Image) {
	request := image.Config(metadata.BrokerConfig(m.o.Broker))[config.AuditKey]
	if at, _, err := config.ParseAuditRequest(request); err == nil && m.o.Clock.Now().Sub(at) > auditMax {
		m.audited = request
	}
}

// auditNow starts the verification of replicas that config.AuditKey requests, unless it was started
// before.
func (m *Manager) auditNow(image *metadata.Image, request string) {
	if request == m.audited {
		return
	}
	m.audited = request
	_, name, err := config.ParseAuditRequest(request)
	if err != nil {
		return
	}
	var only *kafka.TopicID
	if name != "" {
		only = new(kafka.TopicID) // if the topic does not exist, the zero ID matches no partition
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
	hole     hole      // the first offsets that the leader lacked at the last comparison
	again    time.Time // when the replicas are compared again; zero for the next scrub
	last     time.Time // time of the last repair
	repairs  int

	repairing bool      // Partition.repair is running
	retry     time.Time // no repair is tried before this time, unless something changes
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
	a.compared, a.hole = nil, hole{} // the results of earlier comparisons were about the damaged records
	a.repairs++
}

// Audit reports the checks and repairs of a replica since this process started.
type Audit struct {
	Leads     bool
	Verified  time.Time // when all checksums were last compared; zero if not yet
	Damaged   []log.Damage
	Repairing bool      // the replica is damaged, or has not regained all its former records
	Alone     bool      // there is no other replica to repair it from
	Repaired  time.Time // time of the last repair; zero if there was none
	Repairs   int
	SetAside  bool // damaged files were moved to damaged/, and stay there until the replica is in sync
	// Failure is the error of the last scrub, or of the last attempt to open the log. If it makes
	// the replica Unreadable, that counts as Repairing too.
	Failure    error
	Unreadable bool
	// Missing describes records that are missing from this log without known damage, or from the
	// bucket; "" if there are none.
	Missing string
	// ObjectLost says that this replica still has them, and the bucket has lost their object.
	ObjectLost bool
	// Compared has the results of the last comparison with the other replicas, sorted by broker. It
	// is empty unless this node led the partition at its last scrub.
	Compared []Comparison
}

// Audit returns the current state.
func (p *Partition) Audit() Audit {
	a := Audit{Verified: p.disk.Scrubbed(), Damaged: p.disk.Damaged(), Repairing: p.damaged.Load(), SetAside: p.disk.Aside()}
	_, _, a.Leads = p.Leader()
	a.Unreadable, a.Failure = p.disk.Failure()
	a.Missing, a.ObjectLost = p.bucketLacks(), p.lostObject() != ""
	p.mu.Lock()
	a.Alone = p.mu.meta != nil && len(p.mu.meta.Replicas) == 1
	p.mu.Unlock()
	if found := p.audit.Load(); found != nil {
		found.Lock()
		defer found.Unlock()
		a.Repaired, a.Repairs = found.last, found.repairs
		a.Compared = append(a.Compared, found.compared...)
		if h := found.hole; a.Missing == "" && a.Leads && p.lacks(h) {
			a.Missing = fmt.Sprintf("the log has no records at the offsets %d to %d, although the topic is not compacted", h.first, h.end-1)
		}
	}
	return a
}

// Problems counts the replicas of this node that are damaged, and the partitions in which it has
// found that records are missing, or that another replica or the bucket has other ones.
func (m *Manager) Problems() (damaged, different int) {
	for _, p := range m.all() {
		if p.damaged.Load() {
			damaged++
		}
		if p.bucketLacks() != "" || p.foundDifference() {
			different++
		}
	}
	return damaged, different
}

func (p *Partition) foundDifference() bool {
	a := p.audit.Load()
	if a == nil {
		return false
	}
	_, _, leads := p.Leader()
	a.Lock()
	defer a.Unlock()
	return leads && (p.lacks(a.hole) || slices.ContainsFunc(a.compared, func(c Comparison) bool { return c.Difference != "" }))
}

// lacks reports whether a hole is still within the log.
func (p *Partition) lacks(h hole) bool { return h.end > p.disk.LogStart() }
