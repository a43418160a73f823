package tier

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// One node (metadata.Image.ErasureSurveyor) proves that the bucket lacks an erasure's records. It
// trusts no leader's word: it lists the bucket, and reads each object that could have one of them.
// The order of the steps makes each result final, so none is repeated while a later one waits:
//
//  1. No node has a writer left that began before the erasure. Later ones leave the records out.
//  2. No pack has them. Packs come first, because their records can move into segment objects.
//  3. No segment object has them, whether a manifest lists it or not.
//  4. Nothing is left that the search could not read (erased_kept.go).
//  5. A backup of the metadata has the erasure, and the manifests that were checked.
//
// After a restart, or a new fork, it begins again.

const (
	surveyInterval = 10 * time.Second
	// writesSettle is the time in which a write may still arrive after its request has failed.
	writesSettle = time.Minute
)

// finding is the result of a survey for an erasure with these partitions.
type finding struct {
	partitions []metadata.ErasedPartition
	waiting    string
	notes      []string
}

// survey is the progress of the proof for one erasure.
type survey struct {
	finding
	quiet   time.Time // since when no older writer is left; zero before
	passed  int       // the number of steps that are complete
	clean   map[kafka.TopicPartition]bool
	lacking map[heldIn]bool // whether the objects that were read lack the records
	transit map[string]bool // the objects of transit that may have them; nil until that is known
	kept    map[kafka.TopicPartition]bool
	floors  map[kafka.TopicPartition]kafka.Offset // see checkReleased
}

// heldIn is an object as it concerns a partition, which is zero for a pack.
type heldIn struct {
	id  kafka.TopicPartition
	key string
}

// surveyor is one round over all pending erasures. They share its requests.
type surveyor struct {
	m        *Manager
	img      *metadata.Image
	listings map[string][]bucket.Object
	writes   map[kafka.BrokerID]*writesSince // nil for a node that has not answered

	*survey // of the erasure e
	e       *metadata.Erasure
}

// surveyErasures runs until ctx ends.
func (m *Manager) surveyErasures(ctx context.Context) {
	var surveys map[metadata.ErasureID]*survey
	for clock.Sleep(ctx, m.o.Clock, surveyInterval) {
		img, known := m.o.Metadata.Image(), surveys
		surveys = nil
		if img.PendingErasureCount() > 0 && img.Follows() == "" && img.ErasureSurveyor() == m.o.Broker {
			surveys = m.surveyRound(ctx, img, known)
		}
		m.mu.Lock()
		maps.DeleteFunc(m.mu.surveyed, func(id metadata.ErasureID, _ finding) bool { return surveys[id] == nil })
		m.mu.Unlock()
	}
}

func (m *Manager) surveyRound(
	ctx context.Context, img *metadata.Image, known map[metadata.ErasureID]*survey,
) map[metadata.ErasureID]*survey {
	surveys := map[metadata.ErasureID]*survey{}
	s := &surveyor{m: m, img: img, listings: map[string][]bucket.Object{}, writes: map[kafka.BrokerID]*writesSince{}}
	for e := range img.PendingErasures() {
		if s.survey, s.e = known[e.ID], e; s.survey == nil || !samePartitions(s.partitions, e.Partitions) {
			s.survey = newSurvey(e)
		}
		s.advance(ctx)
		surveys[e.ID] = s.survey
		m.mu.Lock()
		m.mu.surveyed[e.ID] = s.finding
		m.mu.Unlock()
	}
	return surveys
}

func newSurvey(e *metadata.Erasure) *survey {
	return &survey{
		finding: finding{partitions: e.Partitions}, lacking: map[heldIn]bool{},
		clean: map[kafka.TopicPartition]bool{}, kept: map[kafka.TopicPartition]bool{},
		floors: map[kafka.TopicPartition]kafka.Offset{},
	}
}

// advance does the steps up to the first one that has to wait.
func (s *surveyor) advance(ctx context.Context) {
	steps := []func(context.Context) (waiting string, err error){
		s.awaitWriters, s.checkPacks, s.checkSegments, s.checkKept, s.checkTransit, s.awaitBackup,
	}
	for s.waiting = ""; s.passed < len(steps); s.passed++ {
		var err error
		if s.waiting, err = steps[s.passed](ctx); err != nil {
			s.waiting = fmt.Sprintf("the bucket cannot be checked: %v", err)
		}
		if s.waiting != "" {
			return
		}
	}
}

// list returns the objects with a prefix. A directory whose mount has vanished lists nothing, so
// the listing counts only if the bucket still names this cluster as the owner afterwards.
func (s *surveyor) list(ctx context.Context, prefix string) ([]bucket.Object, error) {
	objects, ok := s.listings[prefix]
	if ok {
		return objects, nil
	}
	for o, err := range s.m.o.Bucket.List(ctx, prefix, "") {
		if err != nil {
			return nil, err
		}
		objects = append(objects, o)
	}
	if len(objects) == 0 && s.img.Tiers() {
		if err := s.m.o.Backups.Confirm(ctx); err != nil {
			return nil, err
		}
	}
	s.listings[prefix] = objects
	return objects, nil
}

func (s *surveyor) awaitWriters(ctx context.Context) (string, error) {
	const uploads = "uploads that began before the erasure are not over yet"
	if s.quiet.IsZero() {
		for b := range s.img.Brokers() {
			if _, asked := s.writes[b.ID]; !asked {
				s.writes[b.ID], _ = s.m.askWrites(ctx, b.ID) // the place "replicas" shows why a node does not answer
			}
			if w := s.writes[b.ID]; w == nil {
				return fmt.Sprintf("node %d does not say whether it is still uploading the records", b.ID), nil
			} else if w.Offset < s.e.Offset {
				return uploads, nil
			}
		}
		s.quiet = s.m.now()
		clear(s.listings)
	}
	if s.img.Tiers() && s.m.now().Sub(s.quiet) < writesSettle {
		return uploads, nil
	}
	return "", nil
}

// checkPacks also waits for the packs from before the erasure with any records of a searched topic.
// Those may have been deleted or compacted since, so that the search has not seen them.
func (s *surveyor) checkPacks(ctx context.Context) (string, error) {
	objects, err := s.list(ctx, format.AllPacksPrefix(s.img.BucketDirectory()))
	if err != nil {
		return "", err
	}
	const waiting = "packs of the backup may have the records; they normally expire within 75 minutes"
	for _, o := range objects {
		if lacks, read := s.lacking[heldIn{key: o.Key}]; read && !lacks {
			return waiting, nil
		}
	}
	offsets := map[kafka.TopicPartition]erased.List{}
	for _, p := range s.partitions {
		offsets[p.Partition] = p.Offsets.List()
	}
	for _, o := range objects {
		p, ok := format.ParsePackKey(o.Key)
		if !ok || s.lacking[heldIn{key: o.Key}] {
			continue
		}
		p.Size = o.Size
		holds, err := s.packHolds(ctx, p, offsets)
		switch {
		case errors.Is(err, bucket.ErrNotFound):
			continue
		case bucket.IsError(err) || ctx.Err() != nil:
			return "", err
		}
		if s.lacking[heldIn{key: o.Key}] = !holds && err == nil; holds || err != nil { // a damaged one expires too
			return waiting, nil
		}
	}
	clear(s.lacking)
	clear(s.listings) // the next step must see what was made of packs meanwhile
	return "", nil
}

func (s *surveyor) packHolds(
	ctx context.Context, o format.PackObject, offsets map[kafka.TopicPartition]erased.List,
) (bool, error) {
	content := bucket.NewReader(ctx, s.m.o.Bucket, o.Key)
	pack, err := format.OpenPack(content, o.Size)
	if err != nil {
		return false, err
	}
	for _, entry := range pack.Entries {
		if o.Time <= s.e.Time.UnixMilli() && slices.Contains(s.e.Searched, entry.Partition.Topic) {
			return true, nil
		}
		l := offsets[entry.Partition]
		if !l.Overlaps(entry.Start, entry.End) {
			continue
		}
		batches := make([]byte, entry.Length)
		if n, err := content.ReadAt(batches, entry.Position); n < len(batches) {
			return false, err
		}
		if err := entry.Check(batches); err != nil {
			return false, err
		}
		if holds, err := s.m.newEraser(l).HoldsAny(record.Batches(batches)); holds || err != nil {
			return holds, err
		}
	}
	return false, nil
}

func (s *surveyor) checkSegments(ctx context.Context) (string, error) {
	for _, p := range s.partitions {
		id := p.Partition
		if s.clean[id] {
			continue
		}
		waiting, err := s.checkShared(ctx, id, p.Offsets.List())
		if waiting == "" && err == nil {
			waiting, err = s.checkOwn(ctx, id, p.Offsets.List())
		}
		if waiting != "" || err != nil {
			return waiting, err
		}
		s.clean[id] = true
	}
	return "", nil
}

// lacks reports whether an object is without the records that were erased in a partition. One that
// has vanished may have been replaced since the listing, so only the next round can tell.
func (s *surveyor) lacks(
	ctx context.Context, id kafka.TopicPartition, key string, size int64, l erased.List,
) (bool, error) {
	if lacks, read := s.lacking[heldIn{id, key}]; read {
		return lacks, nil
	}
	if name, _ := format.ParseKey(key); !l.Overlaps(name.Start, name.End) {
		return true, nil
	}
	holds, err := s.m.holds(ctx, key, size, l)
	if err == nil {
		s.lacking[heldIn{id, key}] = !holds
	}
	return !holds && err == nil, err
}

// checkOwn checks the objects under a partition's prefix.
func (s *surveyor) checkOwn(ctx context.Context, id kafka.TopicPartition, l erased.List) (string, error) {
	objects, err := s.list(ctx, format.PartitionPrefix(s.img.BucketDirectory(), id))
	if err != nil {
		return "", err
	}
	for _, o := range objects {
		name, ok := format.ParseKey(o.Key)
		if !ok || name.Manifest {
			continue
		}
		if lacks, err := s.lacks(ctx, id, o.Key, o.Size, l); !lacks {
			return s.whyHeld(name), err
		}
	}
	return "", nil
}

// checkShared checks the objects of other topics that a fork uses. They may keep the records for
// their own topics.
func (s *surveyor) checkShared(ctx context.Context, id kafka.TopicPartition, l erased.List) (string, error) {
	topic := s.img.TopicOrRestorable(id.Topic)
	if topic == nil || topic.Partitions.At(id.Partition) == nil || topic.Partitions.At(id.Partition).Tier == nil {
		return "", nil
	}
	tier, sharedEnd := *topic.Partitions.At(id.Partition).Tier, topic.SharedEnd(id.Partition)
	if tier.Generation > 0 || !l.Overlaps(tier.RestorableStart(), sharedEnd) {
		return "", nil
	}
	if l.Overlaps(tier.RestorableStart(), min(tier.Start, sharedEnd)) {
		return s.whyKept(id), nil
	}
	m, err := s.m.objectsIn(ctx, id, tier, tier.Start, sharedEnd)
	if err != nil {
		return "", err
	}
	for _, o := range m.Objects {
		if lacks, err := s.lacks(ctx, id, o.Key, o.Size, l); !lacks {
			return s.whySharing(topic), err
		}
	}
	return "", nil
}

// whyHeld says what an object with erased records waits for.
func (s *surveyor) whyHeld(name format.Name) string {
	id := name.Partition
	if d := s.img.Dropped(id.Topic); d.Restorable != nil {
		return s.whyRestorable(d)
	}
	for _, fork := range s.img.ForksOf(id.Topic) {
		if protects(s.img, fork, name) {
			return s.whySharing(fork)
		}
	}
	if s.img.TierOf(id).Keeps(name.Start, name.End) {
		return s.whyKept(id)
	}
	return fmt.Sprintf("the object of %s with the offsets %d to %d is not replaced and deleted yet",
		nameOf(s.img, id), name.Start, name.End-1)
}

func (s *surveyor) whySharing(fork *metadata.Topic) string {
	if d := s.img.Dropped(fork.ID); d.Restorable != nil {
		return s.whyRestorable(d)
	}
	return fmt.Sprintf("topic %s shares objects with the topic that it was forked or restored from; "+
		"wait until it has copied them, or purge it", fork.Name)
}

// checkTransit waits for the objects in which replicas may have sent each other the records.
func (s *surveyor) checkTransit(ctx context.Context) (string, error) {
	objects, err := s.list(ctx, format.TransitPrefix(s.img.ClusterID()))
	if err != nil || len(objects) == 0 && !slices.ContainsFunc(s.e.Topics, s.replicatesViaBucket) {
		return "", err
	}
	if s.transit == nil {
		done := func(p metadata.ErasurePlace) bool { return p.Name == metadata.PlaceReplicas && !p.Done.IsZero() }
		if !slices.ContainsFunc(s.e.Places, done) {
			return "replicas may still send each other the records through the bucket", nil
		}
		s.transit = map[string]bool{}
		for _, o := range objects {
			s.transit[o.Key] = true
		}
	}
	if i := slices.IndexFunc(objects, func(o bucket.Object) bool { return s.transit[o.Key] }); i >= 0 {
		return "objects that replicas have sent each other are not deleted yet", nil
	}
	return "", nil
}

func (s *surveyor) replicatesViaBucket(t metadata.ErasedTopic) bool {
	topic := s.img.TopicByID(t.ID)
	if topic == nil {
		return false
	}
	c, _ := s.m.o.Config.Load().ResolveTopic(topic.Config) // unknown keys were logged elsewhere
	return c.ViaBucket
}

// awaitBackup makes sure that a restore neither lacks the list, nor finds a manifest from before a
// fork had objects of its own.
func (s *surveyor) awaitBackup(ctx context.Context) (string, error) {
	if !s.img.Tiers() {
		return "", nil
	}
	if err := s.m.o.Backups.SaveUpTo(ctx, s.img.Offset()); err != nil {
		return fmt.Sprintf("the metadata cannot be backed up: %v", err), nil
	}
	s.notes = append(s.notes, "chronik cannot check object versions, copies of the bucket, or standby clusters; "+
		"a standby erases the records when it next reads the bucket")
	return "", nil
}
