package metadata

import (
	"fmt"
	"hash/fnv"
	"iter"
	"slices"
	"time"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata/tree"
)

// The metadata keep a list of erased offsets for each partition, and every copy of its records is
// made to match that list. So a returning node, a restore and a standby need no protocol of their
// own. An Erasure is the receipt for one addition to the lists; package erasure completes it.

const (
	// ErasedRecordsMax is the most records that one erasure takes.
	ErasedRecordsMax = 100_000
	// ErasuresMax is the most erasures that are pending, and the number of complete receipts that
	// are kept.
	ErasuresMax = 10_000
)

// The places that have copies of records.
const (
	PlaceReplicas = "replicas"
	PlaceBucket   = "bucket"
	PlaceTables   = "tables"
)

// NeedsOperator ends the reason for a wait that only a person can end. Health reports those.
const NeedsOperator = " (needs an operator)"

// Keys of Erasure.State that several packages know.
const (
	// CopiedErasure is set if the erasure was started in another cluster.
	CopiedErasure = "copied"
	// EndsTags, followed by a topic's ID in hexadecimal, has the name of that topic. Its table has
	// to lose its tags, because only those have matching rows.
	EndsTags = "tags "
	// EndsKeys, followed by a topic's ID, says how far a replica compacts before it erases a key's
	// last tombstone. It outlasts the completion, with Partitions, for a standby that is behind.
	EndsKeys = "compacted first "
)

// ErasurePlaces are the places of each receipt, in order.
var ErasurePlaces = []string{PlaceReplicas, PlaceBucket, PlaceTables}

// ErasureID counts a cluster's erasures from 1.
type ErasureID int64

// Erasure is a receipt. It is immutable, and has neither selectors nor values.
type Erasure struct {
	ID        ErasureID
	Request   [16]byte
	By        string // the principal
	Time      time.Time
	Offset    Offset        // at which this cluster has learned of it
	Topics    []ErasedTopic // by name, with the forks that have inherited records
	Places    []ErasurePlace
	Notes     []string  // for people: what chronik cannot reach or check
	Completed time.Time // zero while the erasure is pending

	// The rest is dropped at completion; but see EndsKeys.

	Partitions []ErasedPartition // sorted, with those of forks
	Searched   []kafka.TopicID   // also those without a match
	State      map[string]string // what the places must remember across changes of leader
}

// ErasedTopic counts the records that an erasure takes from a topic.
type ErasedTopic struct {
	ID      kafka.TopicID
	Name    string
	Records int64
}

// ErasedPartition has erased offsets of a partition.
type ErasedPartition struct {
	Partition kafka.TopicPartition
	Offsets   erased.Packed
}

// ErasurePlace is the progress of an erasure in one place.
type ErasurePlace struct {
	Name    string
	Done    time.Time // zero while the place waits
	Waiting string    // for what, for people; empty once it is done
}

// Complete reports whether no place has the records any more.
func (e *Erasure) Complete() bool { return !e.Completed.IsZero() }

// Records returns the number of records in all topics.
func (e *Erasure) Records() (n int64) {
	for _, t := range e.Topics {
		n += t.Records
	}
	return n
}

// Offsets returns what a pending erasure takes from a partition.
func (e *Erasure) Offsets(id kafka.TopicPartition) erased.List {
	if i, found := e.find(id); found {
		return e.Partitions[i].Offsets.List()
	}
	return erased.List{}
}

// Affects reports whether a pending erasure takes records from a partition.
func (e *Erasure) Affects(id kafka.TopicPartition) bool {
	_, found := e.find(id)
	return found
}

func (e *Erasure) find(id kafka.TopicPartition) (int, bool) {
	return slices.BinarySearchFunc(e.Partitions, id, func(p ErasedPartition, id kafka.TopicPartition) int {
		return p.Partition.Compare(id)
	})
}

// Concerns reports whether a pending erasure has searched a topic, or takes records from it.
func (e *Erasure) Concerns(id kafka.TopicID) bool {
	return slices.Contains(e.Searched, id) || slices.ContainsFunc(e.Topics, func(t ErasedTopic) bool { return t.ID == id })
}

// ChangeErasures is the command for all changes of erasures. Exactly one field is set. It can be
// repeated.
type ChangeErasures struct {
	Erase    *Erase           `json:",omitempty"`
	Annotate *AnnotateErasure `json:",omitempty"`
	Progress *ErasureProgress `json:",omitempty"`
	Copy     *CopyErasures    `json:",omitempty"`
	Trim     []TrimErased     `json:",omitempty"`
}

// Erase starts an erasure, which Image.ErasureOf then finds. Its ranges may have erased.AnyEpoch.
// Without Partitions, it only waits for the copies of the Searched topics that no search can read.
type Erase struct {
	Request    [16]byte // random, so that a retry recognizes an earlier success
	By         string
	Partitions []ErasedPartition
	Searched   []kafka.TopicID
	Notes      []string
	State      map[string]string `json:",omitempty"` // the first Erasure.State
}

// AnnotateErasure adds notes to a receipt, and sets keys of its State. An empty value removes one.
type AnnotateErasure struct {
	ID    ErasureID
	Notes []string
	State map[string]string
}

// ErasureProgress says what the places wait for. If none waits, it completes the receipt. It fails
// with INVALID_UPDATE_VERSION unless Layout is current.
type ErasureProgress struct {
	ID      ErasureID
	Layout  uint64            // Image.ErasureLayout before the nodes were asked
	Waiting map[string]string // has each of ErasurePlaces; "" if it is done
	Notes   []string
}

// CopyErasures adds lists and receipts of the cluster that this one follows or replaces. A list is
// ignored unless its topic or DroppedTier exists, or an erasure is pending there.
type CopyErasures struct {
	Lists    []ErasedPartition
	Erasures []Erasure // each replaces the one with its ID
}

// TrimErased drops the part of a list that lies below all records which the partition still has.
// It is ignored while an erasure is pending there, or the leader epoch is another one.
type TrimErased struct {
	Partition   kafka.TopicPartition
	LeaderEpoch kafka.LeaderEpoch
	Below       kafka.Offset
}

type erasures struct {
	lists             tree.Map[kafka.TopicPartition, erased.List] // none is empty
	pending, complete tree.Map[ErasureID, *Erasure]
}

// Erased returns the erased offsets of a partition, whose topic may be deleted.
func (img *Image) Erased(id kafka.TopicPartition) erased.List {
	l, _ := tree.Get(img.erasures.lists, id)
	return l
}

// ErasedPartitions yields the partitions that have erased offsets, sorted.
func (img *Image) ErasedPartitions() iter.Seq2[kafka.TopicPartition, erased.List] {
	return tree.All(img.erasures.lists)
}

// HasErased reports whether any partition has erased offsets.
func (img *Image) HasErased() bool { return tree.Len(img.erasures.lists) > 0 }

// SameErased reports whether two images share their lists of erased offsets. It may return false
// for equal lists.
func (img *Image) SameErased(other *Image) bool {
	return tree.Same(img.erasures.lists, other.erasures.lists)
}

// Erasure returns a receipt, nil if there is none.
func (img *Image) Erasure(id ErasureID) *Erasure {
	if e, ok := tree.Get(img.erasures.pending, id); ok {
		return e
	}
	e, _ := tree.Get(img.erasures.complete, id)
	return e
}

// ErasureOf returns the receipt for Erase.Request, nil if there is none.
func (img *Image) ErasureOf(request [16]byte) *Erasure {
	for e := range img.Erasures() {
		if e.Request == request {
			return e
		}
	}
	return nil
}

// Erasures yields the receipts by ID.
func (img *Image) Erasures() iter.Seq[*Erasure] {
	return func(yield func(*Erasure) bool) {
		pending := slices.Collect(img.PendingErasures())
		for id, e := range tree.All(img.erasures.complete) {
			for ; len(pending) > 0 && pending[0].ID < id; pending = pending[1:] {
				if !yield(pending[0]) {
					return
				}
			}
			if !yield(e) {
				return
			}
		}
		slices.Values(pending)(yield)
	}
}

// PendingErasures yields the receipts that are not complete, by ID.
func (img *Image) PendingErasures() iter.Seq[*Erasure] {
	return func(yield func(*Erasure) bool) {
		for _, e := range tree.All(img.erasures.pending) {
			if !yield(e) {
				return
			}
		}
	}
}

// PendingErasureCount returns the number of PendingErasures.
func (img *Image) PendingErasureCount() int { return tree.Len(img.erasures.pending) }

// Erasing reports whether a pending erasure takes records from a partition.
func (img *Image) Erasing(id kafka.TopicPartition) bool {
	for e := range img.PendingErasures() {
		if e.Affects(id) {
			return true
		}
	}
	return false
}

// ErasureLayout returns a digest of all that decides which process answers for which copy of a
// pending erasure's records. Answers that were given under different layouts prove nothing
// together: a partition could have passed from a node that was not asked yet to one that was.
func (img *Image) ErasureLayout(e *Erasure) uint64 {
	h := fnv.New64a()
	for b := range img.Brokers() {
		_, _ = fmt.Fprintln(h, b.ID, b.Epoch)
	}
	for _, part := range e.Partitions {
		_, _ = fmt.Fprintln(h, part.Partition)
		if p := img.Partition(part.Partition); p != nil {
			_, _ = fmt.Fprintln(h, p.Leader, p.LeaderEpoch, p.Replicas)
		}
	}
	return h.Sum64()
}
