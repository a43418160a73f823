package erase

import (
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/erased"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/erasure"
	"chronik/internal/cluster/metadata"
	"chronik/internal/views/search"
)

// Plan is what an erasure would do.
type Plan struct {
	Topics   []TopicPlan // those with matches, by name
	Records  int         // in all topics
	Searched int         // the number of topics that were searched for keys and fields
	Gaps     []Gap
	Notes    []string // what else the user should know beforehand
	// UnmatchedKeys and UnmatchedFields are the places, from 1, of the selectors without a match.
	UnmatchedKeys, UnmatchedFields []int
	// Starts means that there is an erasure to start. Without records, its receipt waits for the
	// deleted ones, which no search can read.
	Starts bool
	// Digest identifies the records, the tombstones and the gaps. It depends on no content.
	Digest string

	command    metadata.Erase
	tombstones []tombstones
	kept       int
}

// TopicPlan counts what an erasure would do in a topic.
type TopicPlan struct {
	Name    string
	Records int // with the next three
	Aborted int
	Earlier int // do not match themselves; see compacted.go
	Rows    int // that only the table still has

	Tombstones int // to write
	Kept       int // matching tombstones that stay
	Samples    []search.Record
}

// notesMax is the number of gaps that a receipt names, and of topics that one note does.
const notesMax = 20

func (f *finder) plan() (*Plan, error) {
	plan := &Plan{Searched: len(f.searchedTopics())}
	plan.command = metadata.Erase{Request: newRequestID(), By: f.Principal, Searched: f.searchedIDs()}
	plan.command.State = map[string]string{}
	digest := sha256.New()
	for _, t := range f.sorted() {
		t.noteCompacted(plan.command.State)
		if t.repeated {
			erasure.AwaitEarlier(plan.command.State, t.ID)
		}
		counts := TopicPlan{Name: t.Name}
		for i := range t.parts {
			plan.addPartition(t, i, &counts, digest)
		}
		if t.taggedRows > 0 {
			_, _ = fmt.Fprintln(digest, "tagged", t.ID, t.taggedRows)
			plan.addTagged(t, &counts)
		}
		if counts.Records+counts.Kept > 0 {
			plan.Topics = append(plan.Topics, counts)
		}
		plan.Records += counts.Records
		plan.kept += counts.Kept
	}
	if plan.Records > metadata.ErasedRecordsMax {
		return nil, errTooMany
	}
	plan.Gaps = slices.Concat(f.gaps, plan.Gaps)
	for _, g := range plan.Gaps {
		_, _ = fmt.Fprintln(digest, g.What)
	}
	heirs := f.img.Heirs(plan.command.Partitions)
	_, _ = fmt.Fprintln(digest, heirs)
	plan.Digest = fmt.Sprintf("%.16x", digest.Sum(nil))
	affected := plan.affected()
	for _, name := range slices.Concat(affected, heirs) {
		if err := f.User.Require(acl.Delete, acl.Topic, name); err != nil {
			return nil, err
		}
	}
	limits := append(f.limits(), f.taggedNotes()...)
	plan.command.Notes = slices.Concat(gapNotes(plan.Gaps), limits)
	plan.Notes = slices.Concat(limits, f.effects(affected, heirs))
	plan.UnmatchedKeys = f.unmatched(0, len(f.Keys))
	plan.UnmatchedFields = f.unmatched(len(f.Keys), len(f.Fields))
	plan.Starts = plan.Records > 0 || slices.ContainsFunc(plan.command.Searched, f.mayDelete)
	if !plan.Starts && plan.Searched > 0 {
		plan.Notes = append(plan.Notes, "a receipt needs the permission DELETE on a topic that was searched")
	}
	return plan, nil
}

// unmatched returns the places of those without a match, among count selectors from first on.
func (f *finder) unmatched(first, count int) (places []int) {
	for i := range count {
		if !f.matching[first+i] {
			places = append(places, i+1)
		}
	}
	return places
}

// mayDelete keeps mere readers from starting erasures, which rewrite files and push out receipts.
func (f *finder) mayDelete(id kafka.TopicID) bool {
	name := f.img.Dropped(id).Name
	if t := f.img.TopicByID(id); t != nil {
		name = t.Name
	}
	return f.User.May(acl.Delete, acl.Topic, name)
}

// affected returns the topics that lose records.
func (plan *Plan) affected() []string {
	topics := lists.Filter(plan.Topics, func(t TopicPlan) bool { return t.Records > 0 })
	return lists.Map(topics, func(t TopicPlan) string { return t.Name })
}

// Change describes the erasure for the audit log.
func (plan *Plan) Change() string {
	if plan.Records == 0 {
		return "erase 0 records"
	}
	return fmt.Sprintf("erase %s in %s", human.Count(plan.Records, "record"), someOf(plan.affected()))
}

// listed returns the record's entry in a list of erased offsets.
func (r *found) listed() erased.Range {
	entry := erased.Range{From: r.Offset, End: r.Offset + 1, Epoch: r.Epoch}
	if r.cause == onlyInTable {
		entry.Epoch = erased.AnyEpoch
	}
	return entry
}

func (p *partition) offsets() erased.List {
	var ranges []erased.Range
	for _, r := range p.records {
		ranges = append(ranges, r.listed())
	}
	return erased.ListOf(ranges...)
}

func (plan *Plan) addPartition(t *topic, index int, counts *TopicPlan, digest io.Writer) {
	p := &t.parts[index]
	id := t.TopicPartition(int32(index))
	for _, offset := range slices.Sorted(maps.Keys(p.records)) {
		r := p.records[offset]
		_, _ = fmt.Fprintln(digest, "record", id, offset, r.listed().Epoch)
		counts.add(&r, id.Partition)
	}
	if len(p.records) > 0 {
		part := metadata.ErasedPartition{Partition: id, Offsets: p.offsets().Pack()}
		plan.command.Partitions = append(plan.command.Partitions, part)
	}
	for _, stone := range p.tombstones {
		_, _ = fmt.Fprintln(digest, "tombstone", id, stone.after)
	}
	for _, some := range inRequests(p.tombstones, func(s tombstone) int { return len(s.Key) + len(s.Schema) }) {
		plan.tombstones = append(plan.tombstones, tombstones{Partition: id, Topic: t.Name, From: p.end, All: some})
	}
	counts.Tombstones += len(p.tombstones)
	counts.Kept += p.kept
	for _, m := range p.missing {
		plan.Gaps = append(plan.Gaps, gapOf(t.Name, index, m))
	}
}

func (t *TopicPlan) add(r *found, partition int32) {
	t.Records++
	switch {
	case r.cause == earlier:
		t.Earlier++
	case r.cause == onlyInTable:
		t.Rows++
	case r.Aborted:
		t.Aborted++
	}
	if r.Sample != nil && len(t.Samples) < search.SamplesMax {
		sample := *r.Sample
		sample.Topic, sample.Partition = t.Name, partition
		t.Samples = append(t.Samples, sample)
	}
}

// searchedIDs returns the topics of which the receipt must wait for the deleted records that the
// bucket keeps, since those cannot be searched.
func (f *finder) searchedIDs() []kafka.TopicID {
	ids := lists.Map(f.searchedTopics(), func(t *topic) kafka.TopicID { return t.ID })
	if f.searches() && len(f.Topics) == 0 {
		for d := range f.img.DroppedTiers() {
			ids = append(ids, d.Topic)
		}
	}
	return ids
}

// gapNotes returns the notes of a receipt. They leave out internal errors, which not each of its
// readers may see.
func gapNotes(gaps []Gap) (notes []string) {
	for _, g := range gaps[:min(len(gaps), notesMax)] {
		if g.Failure {
			g.Reason = "it could not be read"
		}
		notes = append(notes, fmt.Sprintf("not searched: %s: %s", g.What, g.Reason))
	}
	if len(gaps) > notesMax {
		notes = append(notes, "not searched: "+human.Count(len(gaps)-notesMax, "more part"))
	}
	return notes
}

// limits returns the notes on what the selectors could not have found.
func (f *finder) limits() (notes []string) {
	if len(f.Topics) > 0 {
		notes = append(notes, "only these topics were searched: "+someOf(lists.Set(slices.Clone(f.Topics))))
	}
	var opaque []string
	var records int64
	for _, t := range f.sorted() {
		if n := t.undecodableLeft(); n > 0 {
			opaque = append(opaque, t.Name)
			records += n
		}
	}
	if records > 0 {
		notes = append(notes, fmt.Sprintf("no field could be compared in %s of %s, "+
			"for lack of JSON or a fitting schema; `chronik trace` searches their text",
			human.Count(records, "record"), someOf(opaque)))
	}
	return notes
}

// undecodableLeft counts the records whose fields could not be compared, and which stay.
func (t *topic) undecodableLeft() int64 {
	n := t.undecodable
	for _, p := range t.parts {
		for _, r := range p.records {
			if r.Undecodable {
				n--
			}
		}
	}
	return max(n, 0)
}

// effects returns the notes on what an erasure does besides removing the records from their topics.
func (f *finder) effects(affected, heirs []string) (notes []string) {
	if len(heirs) > 0 {
		notes = append(notes, "forks and restored topics lose the same records: "+someOf(heirs))
	}
	tables := lists.Filter(lists.Set(slices.Concat(affected, heirs)), func(name string) bool {
		return f.topicOf(f.img.Topic(name)).hasTable
	})
	if len(tables) > 0 {
		notes = append(notes, "these tables lose all earlier snapshots and tags, which ends time travel: "+
			someOf(tables))
	}
	if slices.ContainsFunc(f.searchedIDs(), f.keepsDeleted) {
		notes = append(notes, "the bucket keeps deleted records for undo, which cannot be searched; "+
			"a receipt waits until they have expired (backup.keep.ms)")
	}
	return notes
}

// keepsDeleted reports whether the bucket has deleted records of a topic that can be restored.
func (f *finder) keepsDeleted(id kafka.TopicID) bool {
	t := f.img.TopicByID(id)
	if t == nil {
		return f.img.Dropped(id).Restorable != nil
	}
	for p := range t.Partitions.All() {
		if p.Tier != nil && p.Tier.RestorableStart() < p.Tier.Start {
			return true
		}
	}
	return false
}

// someOf lists the first names, and counts the others.
func someOf(names []string) string {
	text := strings.Join(names[:min(len(names), notesMax)], ", ")
	if len(names) > notesMax {
		text += fmt.Sprintf(" and %d more", len(names)-notesMax)
	}
	return text
}
