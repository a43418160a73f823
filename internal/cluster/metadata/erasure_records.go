package metadata

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/metadata/tree"
)

// notChecked is what a place waits for before the first answer.
const notChecked = "not checked yet"

func noErasures() erasures {
	return erasures{
		lists:    tree.New[kafka.TopicPartition, erased.List](kafka.TopicPartition.Compare),
		pending:  tree.New[ErasureID, *Erasure](cmp.Compare[ErasureID]),
		complete: tree.New[ErasureID, *Erasure](cmp.Compare[ErasureID]),
	}
}

func (s *erasures) same(other *erasures) bool {
	return tree.Same(s.lists, other.lists) && tree.Same(s.pending, other.pending) && tree.Same(s.complete, other.complete)
}

func (s *erasures) len() int64 {
	return int64(tree.Len(s.lists) + tree.Len(s.pending) + tree.Len(s.complete))
}

// add lists further offsets.
func (s *erasures) add(id kafka.TopicPartition, offsets erased.List) {
	old, _ := tree.Get(s.lists, id)
	if l := old.With(offsets); !l.Same(old) {
		s.lists = tree.With(s.lists, id, l)
	}
}

// put adds or replaces a receipt, and drops the oldest complete one if there are too many.
func (s *erasures) put(e *Erasure) {
	if !e.Complete() {
		s.complete = tree.Without(s.complete, e.ID)
		s.pending = tree.With(s.pending, e.ID, e)
		return
	}
	s.pending = tree.Without(s.pending, e.ID)
	s.complete = tree.With(s.complete, e.ID, e)
	if tree.Len(s.complete) > ErasuresMax {
		for oldest := range tree.All(s.complete) {
			s.complete = tree.Without(s.complete, oldest)
			break
		}
	}
}

func (f *fold) erasuresChanged(m *pb.ErasuresChanged) {
	img := f.img
	if m.GetStarted() != nil {
		f.erasureStarted(erasureOf(m.GetStarted()))
	}
	if m.GetProgress() != nil {
		f.erasureProgressed(m.GetProgress())
	}
	for _, copied := range m.GetCopied() {
		e := erasureOf(copied)
		e.Offset = img.offset
		if old := img.Erasure(e.ID); old != nil {
			e.Offset = old.Offset
		}
		img.erasures.put(e)
		for _, p := range e.Partitions {
			img.erasures.add(p.Partition, p.Offsets.List())
		}
	}
	for _, listed := range m.GetListed() {
		p := erasedPartitionOf(listed)
		img.erasures.add(p.Partition, p.Offsets.List())
	}
	for _, t := range m.GetTrimmed() {
		id := kafka.TopicPartition{Topic: kafka.TopicID(t.GetTopicId()), Partition: t.GetIndex()}
		rest := img.Erased(id).Clip(kafka.Offset(t.GetBelow()), math.MaxInt64)
		img.erasures.lists = tree.Without(img.erasures.lists, id)
		img.erasures.add(id, rest)
	}
	f.listsMayEnd = true
}

func (f *fold) erasureStarted(e *Erasure) {
	e.Time, e.Offset = f.time, f.img.offset
	e.Places = waitingPlaces()
	parts := f.img.WithInherited(e.Partitions)
	e.Partitions = nil
	f.img.extend(e, parts)
}

// Heirs returns the sorted names of the further topics from which an erasure of these offsets would
// take records, because they are forks or were restored.
func (img *Image) Heirs(requested []ErasedPartition) (names []string) {
	parts := img.WithInherited(requested)
	for _, p := range requested {
		if p.Offsets.List().Count() == parts[p.Partition].Count() {
			delete(parts, p.Partition)
		}
	}
	for id := range parts {
		if t := img.TopicByID(id.Topic); t != nil {
			names = append(names, t.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// WithInherited returns the offsets of an erasure, and those that other topics have taken of them.
func (img *Image) WithInherited(requested []ErasedPartition) map[kafka.TopicPartition]erased.List {
	parts := map[kafka.TopicPartition]erased.List{}
	heirs := img.heirs()
	var spread func(kafka.TopicPartition, erased.List)
	spread = func(id kafka.TopicPartition, offsets erased.List) {
		if parts[id].Covers(offsets) {
			return
		}
		parts[id] = parts[id].With(offsets)
		for _, heir := range heirs[id.Topic] {
			spread(heir.TopicPartition(id.Partition), offsets.Clip(0, img.inheritedEnd(heir, id)))
		}
	}
	for _, p := range requested {
		spread(p.Partition, p.Offsets.List())
	}
	return parts
}

func waitingPlaces() (places []ErasurePlace) {
	for _, name := range ErasurePlaces {
		places = append(places, ErasurePlace{Name: name, Waiting: notChecked})
	}
	return places
}

// extend stores an erasure, which no image has yet, with the offsets of further partitions.
func (img *Image) extend(e *Erasure, parts map[kafka.TopicPartition]erased.List) {
	own := map[kafka.TopicPartition]erased.List{}
	for _, p := range e.Partitions {
		own[p.Partition] = p.Offsets.List()
	}
	counts := map[kafka.TopicID]ErasedTopic{}
	for _, t := range e.Topics {
		counts[t.ID] = t
	}
	for id, offsets := range parts {
		img.erasures.add(id, offsets)
		before := own[id].Count()
		own[id] = own[id].With(offsets)
		if topic := img.TopicOrRestorable(id.Topic); topic != nil && !img.Dropped(id.Topic).CutOff {
			counts[topic.ID] = ErasedTopic{topic.ID, topic.Name, counts[topic.ID].Records + own[id].Count() - before}
		}
	}
	e.Partitions = nil
	for _, id := range slices.SortedFunc(maps.Keys(own), kafka.TopicPartition.Compare) {
		e.Partitions = append(e.Partitions, ErasedPartition{id, own[id].Pack()})
	}
	e.Topics = slices.SortedFunc(maps.Values(counts), func(a, b ErasedTopic) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), slices.Compare(a.ID[:], b.ID[:]))
	})
	img.erasures.put(e)
}

// sources returns the topics from which t has taken records.
func (t *Topic) sources() (ids []kafka.TopicID) {
	for _, s := range t.Shares {
		ids = append(ids, s.Topic)
	}
	if !t.ForkOf.IsZero() && !slices.Contains(ids, t.ForkOf) {
		ids = append(ids, t.ForkOf)
	}
	return ids
}

// heirs returns, for each topic, those that have taken records from it: forks, restored topics,
// and what elections have cut off it.
func (img *Image) heirs() map[kafka.TopicID][]*Topic {
	heirs := map[kafka.TopicID][]*Topic{}
	add := func(t *Topic) {
		for _, id := range t.sources() {
			heirs[id] = append(heirs[id], t)
		}
	}
	for t := range img.Topics() {
		add(t)
	}
	for d := range img.DroppedTiers() {
		if d.Restorable != nil {
			add(d.Restorable)
		}
	}
	return heirs
}

// inheritedEnd returns the offset below which a topic has the records of a source's partition. From
// there on, a fork has its own, which may have the same leader epochs.
func (img *Image) inheritedEnd(heir *Topic, source kafka.TopicPartition) kafka.Offset {
	switch {
	case heir.Partitions.At(source.Partition) == nil:
		return 0
	case source.Topic == heir.ForkOf && img.Dropped(heir.ID).CutOff: // nobody writes to it
		return math.MaxInt64
	case source.Topic == heir.ForkOf:
		return heir.SharedEnd(source.Partition)
	}
	for _, s := range heir.Shares {
		if s.Topic == source.Topic && int(source.Partition) < len(s.Ends) {
			return s.Ends[source.Partition]
		}
	}
	return 0
}

// inherited returns the parts of its sources' lists that apply to a topic.
func (img *Image) inherited(heir *Topic, listOf func(kafka.TopicPartition) erased.List) map[kafka.TopicPartition]erased.List {
	parts := map[kafka.TopicPartition]erased.List{}
	for _, source := range heir.sources() {
		for p := range heir.Partitions.All() {
			from, to := kafka.TopicPartition{Topic: source, Partition: p.Index}, heir.TopicPartition(p.Index)
			if offsets := listOf(from).Clip(0, img.inheritedEnd(heir, from)); !offsets.Empty() {
				parts[to] = parts[to].With(offsets)
			}
		}
	}
	return parts
}

// inheritErased gives a new fork the erased offsets of its sources. The receipts that are pending
// there wait for the fork too.
func (img *Image) inheritErased(heir *Topic) {
	if !img.HasErased() && img.PendingErasureCount() == 0 || len(heir.sources()) == 0 {
		return
	}
	for id, offsets := range img.inherited(heir, img.Erased) {
		img.erasures.add(id, offsets)
	}
	for old := range img.PendingErasures() {
		if !slices.ContainsFunc(heir.sources(), old.Concerns) || old.Concerns(heir.ID) && !img.Dropped(heir.ID).CutOff {
			continue
		}
		e := *old
		e.Places = waitingPlaces()
		if !old.Concerns(heir.ID) {
			e.Searched = append(slices.Clip(e.Searched), heir.ID)
		}
		if heir.Loading() && img.TopicByID(heir.ID) != nil {
			e.Notes = WithNotes(e.Notes, fmt.Sprintf("topic %s was restored after the search, and may have "+
				"deleted records that could not be searched: run chronik erase again", heir.Name))
		}
		img.extend(&e, img.inherited(heir, old.Offsets))
	}
}

// WithNotes returns the notes of a receipt with those added that it lacks.
func WithNotes(notes []string, added ...string) []string {
	notes = slices.Clip(notes)
	for _, note := range added {
		if !slices.Contains(notes, note) {
			notes = append(notes, note)
		}
	}
	return notes
}

func (f *fold) erasureProgressed(m *pb.ErasureProgress) {
	old := f.img.Erasure(ErasureID(m.GetId()))
	if old == nil {
		return
	}
	e := *old
	e.Notes = WithNotes(e.Notes, m.GetNotes()...)
	if !e.Complete() && len(m.GetState()) > 0 {
		e.State = ConfigOf(m.GetState())
		for key, value := range old.State {
			if _, set := e.State[key]; !set {
				e.State[key] = value
			}
		}
		maps.DeleteFunc(e.State, func(_, value string) bool { return value == "" })
	}
	if !e.Complete() && len(m.GetWaiting()) > 0 {
		e.advance(ConfigOf(m.GetWaiting()), f.time)
	}
	f.img.erasures.put(&e)
}

// advance sets what the places wait for, and completes the receipt if all are done.
func (e *Erasure) advance(waiting map[string]string, now time.Time) {
	e.Places = slices.Clone(e.Places)
	complete := true
	for i, p := range e.Places {
		text, answered := waiting[p.Name]
		switch {
		case text != "" || !answered:
			e.Places[i] = ErasurePlace{Name: p.Name, Waiting: cmp.Or(text, notChecked)}
			complete = false
		case p.Done.IsZero():
			e.Places[i] = ErasurePlace{Name: p.Name, Done: now}
		}
	}
	if complete {
		e.Completed = now
		e.dropProgress()
	}
}

// dropProgress removes what a complete receipt does not need.
func (e *Erasure) dropProgress() {
	kept := map[string]string{}
	for key, value := range e.State {
		if strings.HasPrefix(key, EndsKeys) {
			kept[key] = value
		}
	}
	e.Searched, e.State = nil, kept
	if len(kept) == 0 {
		e.Partitions, e.State = nil, nil
	}
}

// endLists drops the lists of topics of which nothing is left.
func (img *Image) endLists() {
	for id := range img.ErasedPartitions() {
		if img.TopicByID(id.Topic) == nil && !img.HasDroppedTier(id.Topic) && !img.Erasing(id) {
			img.erasures.lists = tree.Without(img.erasures.lists, id)
		}
	}
}
