package publish

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/format"
)

// A topic is protected only while its objects stay in the bucket, from which a lifecycle rule or a
// person may remove them. So a node that is asked for its status looks for them first. The disks
// still have the records of packs and copies: a loss starts their upload, and the topic is behind
// until that is done. Package tier keeps track of lost tiered objects.

const (
	// auditMax is how long a request for the status waits for the bucket.
	auditMax = noticeMax / 2
	// auditCopies is the number of partitions that one audit checks. They take turns.
	auditCopies = 32
	// Each listing takes auditPace from a credit of at most auditCredit, which grows with the time.
	// So a person gets a fresh answer, and a dashboard that polls costs little.
	auditPace   = 30 * time.Second
	auditCredit = 3 * time.Hour
)

// audit is a node's knowledge of the objects that the bucket should have, and has lost.
type audit struct {
	sync.Mutex
	packs  map[string]auditedPack // this node's packs with records, by key
	spent  time.Time              // the credit is the time since then
	turn   int
	number int // counts the audits
	// lostPacks has the offset that a partition's uploads must reach to replace a lost pack, and
	// lostCopies the generation of a copy that must be rewritten.
	lostPacks  map[kafka.TopicPartition]lostObject[kafka.Offset]
	lostCopies map[kafka.TopicPartition]lostObject[int64]
}

type lostObject[T any] struct {
	key   string
	until T
}

// begin starts again with the packs that the node has written before. It leaves out the last one if
// that is empty, and so will be replaced.
func (a *audit) begin(packs []format.PackObject, lastEmpty bool) {
	a.Lock()
	defer a.Unlock()
	a.packs = map[string]auditedPack{}
	a.lostPacks = map[kafka.TopicPartition]lostObject[kafka.Offset]{}
	a.lostCopies = map[kafka.TopicPartition]lostObject[int64]{}
	for i, o := range packs {
		if i < len(packs)-1 || !lastEmpty {
			a.packs[o.Key] = auditedPack{size: o.Size}
		}
	}
}

func (a *audit) expect(key string, size int64) {
	a.Lock()
	defer a.Unlock()
	a.packs[key] = auditedPack{size: size}
}

// forget is called before packs are deleted.
func (a *audit) forget(keys []string) {
	a.Lock()
	defer a.Unlock()
	for _, key := range keys {
		delete(a.packs, key)
	}
}

// choose returns the copies that are next, and whether there is credit for an audit.
func (a *audit) choose(copies []kafka.TopicPartition, now time.Time) (chosen []kafka.TopicPartition, ok bool) {
	a.Lock()
	defer a.Unlock()
	if now.Sub(a.spent).Abs() > auditCredit {
		a.spent = now.Add(-auditCredit)
	}
	if a.packs == nil || a.spent.After(now) {
		return nil, false
	}
	for range min(len(copies), auditCopies) {
		a.turn++
		chosen = append(chosen, copies[a.turn%len(copies)])
	}
	a.spent = a.spent.Add(time.Duration(len(chosen)+1) * auditPace)
	return chosen, true
}

// findLosses checks this node's packs, and looks for the objects of some partitions. A failed
// request proves no loss; an outage of the bucket shows in the topics' ages.
func (r *Publisher) findLosses(ctx context.Context) {
	if r.interval() == 0 || r.o.Backups.Fenced() != nil {
		return
	}
	img := r.o.Metadata.Image()
	var copies []kafka.TopicPartition
	r.eachAge(func(id kafka.TopicPartition, _ time.Duration) {
		if tier := img.TierOf(id); !tier.Empty() && !img.Borrows(id) {
			copies = append(copies, id)
		}
	})
	slices.SortFunc(copies, kafka.TopicPartition.Compare)
	chosen, ok := r.audit.choose(copies, r.now())
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, auditMax)
	defer cancel()
	var checks sync.WaitGroup
	defer checks.Wait()
	for _, id := range chosen {
		checks.Go(func() {
			if !img.TierOf(id).Copy {
				r.o.Uploads.Audit(ctx, id)
				return
			}
			key, err := r.o.Uploads.CheckCopy(ctx, id, img.TierOf(id))
			r.audit.Lock()
			defer r.audit.Unlock()
			if key != "" {
				r.audit.lostCopies[id] = lostObject[int64]{key, int64(img.TierOf(id).Generation)}
			} else if err == nil {
				delete(r.audit.lostCopies, id)
			}
		})
	}
	if key := r.lostPack(ctx, format.PackPrefix(img.BucketDirectory(), img.ClusterID(), r.o.Broker)); key != "" {
		r.doubtPacks(key)
	}
	reading, stop := context.WithTimeout(ctx, auditMax/2) // leave time for replacePacks
	defer stop()
	if key := r.corruptPack(reading); key != "" {
		r.doubtPacks(key)
	}
	r.replacePacks(ctx)
}

// lostPack returns the key of a pack that has vanished or changed its size; empty if none is found.
func (r *Publisher) lostPack(ctx context.Context, prefix string) (lost string) {
	r.audit.Lock()
	unseen := maps.Clone(r.audit.packs)
	r.audit.Unlock()
	if len(unseen) == 0 {
		return ""
	}
	for o, err := range r.o.Bucket.List(ctx, prefix, "") {
		if err != nil {
			return ""
		}
		if unseen[o.Key].size == o.Size {
			delete(unseen, o.Key)
		}
	}
	r.audit.Lock()
	defer r.audit.Unlock()
	for key := range unseen {
		if _, ok := r.audit.packs[key]; ok { // otherwise this node has just deleted it
			lost = max(lost, key)
			delete(r.audit.packs, key)
		}
	}
	return lost
}

// doubtPacks notes that all records which this node has only published in packs may be lost.
func (r *Publisher) doubtPacks(lost string) {
	img := r.o.Metadata.Image()
	var ends []format.PackEnd
	r.mu.Lock()
	for _, x := range r.sortedLocked(func(x *progress) bool { return x.stated.End > x.logStart && !covered(img, x.id, x.stated.End) }) {
		ends = append(ends, x.stated)
	}
	r.mu.Unlock()
	if len(ends) > 0 {
		r.log.Warn("the bucket has lost a pack; uploading its records again", "object", lost)
	}
	r.audit.Lock()
	defer r.audit.Unlock()
	for _, e := range ends {
		r.audit.lostPacks[e.Partition] = lostObject[kafka.Offset]{lost, e.End}
	}
}

// replacePacks asks the leaders to upload the records of lost packs, unless they are deleted.
func (r *Publisher) replacePacks(ctx context.Context) {
	ends := map[kafka.TopicPartition]kafka.Offset{}
	r.audit.Lock()
	for id, o := range r.audit.lostPacks {
		ends[id] = o.until
	}
	r.audit.Unlock()
	if len(ends) == 0 {
		return
	}
	answers := r.release(ctx, ends)
	r.audit.Lock()
	defer r.audit.Unlock()
	maps.DeleteFunc(r.audit.lostPacks, func(id kafka.TopicPartition, o lostObject[kafka.Offset]) bool {
		return o.until == ends[id] && answers.frees(id, o.until)
	})
}

// losses returns why topics lack objects that are not replaced yet, by hexadecimal topic ID.
func (r *Publisher) losses(ctx context.Context) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, auditMax/2)
	defer cancel()
	why, img := r.o.Uploads.Losses(ctx), r.o.Metadata.Image()
	note := func(id kafka.TopicPartition, key string) {
		why[id.Topic.Hex()] = max(why[id.Topic.Hex()], fmt.Sprintf("the bucket has lost or corrupted %s; its records are being uploaded again", key))
	}
	r.audit.Lock()
	defer r.audit.Unlock()
	for id, o := range r.audit.lostPacks {
		if covered(img, id, o.until) {
			delete(r.audit.lostPacks, id)
		} else {
			note(id, o.key)
		}
	}
	for id, o := range r.audit.lostCopies {
		if tier := img.TierOf(id); tier.Empty() || int64(tier.Generation) != o.until {
			delete(r.audit.lostCopies, id)
		} else {
			note(id, o.key)
		}
	}
	return why
}
