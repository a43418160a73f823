package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/views/table/iceberg"
)

// erasedProperty lists the pending erasures whose rows the table lacks, each with the time since
// when, such as 7-1f0c9a22:1799547033000. A restored cluster may use an erasure's number again, so
// the mark also has a part of its request ID.
const erasedProperty = "chronik.erased"

func markOf(e *metadata.Erasure) string { return fmt.Sprintf("%d-%x", e.ID, e.Request[:4]) }

func marksOf(m *iceberg.Metadata) map[string]time.Time {
	marks := map[string]time.Time{}
	for entry := range strings.SplitSeq(m.Properties[erasedProperty], ",") {
		mark, text, _ := strings.Cut(entry, ":")
		if millis, err := strconv.ParseInt(text, 10, 64); err == nil {
			marks[mark] = time.UnixMilli(millis)
		}
	}
	return marks
}

// marksWith returns erasedProperty with further erasures, and without the complete ones.
func (c *coordinator) marksWith(added []*metadata.Erasure, now time.Time) string {
	old, marks := marksOf(c.table.Meta), map[string]time.Time{}
	for e := range c.s.o.Metadata.Image().PendingErasures() {
		if at, ok := old[markOf(e)]; ok {
			marks[markOf(e)] = at
		}
	}
	for _, e := range added {
		marks[markOf(e)] = now
	}
	var entries []string
	for _, mark := range slices.Sorted(maps.Keys(marks)) {
		entries = append(entries, fmt.Sprintf("%s:%d", mark, marks[mark].UnixMilli()))
	}
	return strings.Join(entries, ",")
}

// Keys of metadata.Erasure.State.
const (
	tableDoneKey = "table."         // with a topic's ID: its tables lack the records
	deletedKey   = "tables.deleted" // the receipt names the tables of deleted topics
)

func tableDone(e *metadata.Erasure, topic kafka.TopicID) bool {
	return e.State[tableDoneKey+topic.Hex()] != ""
}

// topicsOf returns the topics whose tables an erasure waits for.
func topicsOf(e *metadata.Erasure) []metadata.ErasedTopic {
	var tagged []metadata.ErasedTopic
	for key, name := range e.State {
		hex, ok := strings.CutPrefix(key, metadata.EndsTags)
		if !ok {
			continue
		}
		if id, err := parseTopic(hex); err == nil {
			tagged = append(tagged, metadata.ErasedTopic{ID: id, Name: name})
		}
	}
	slices.SortFunc(tagged, func(a, b metadata.ErasedTopic) int { return cmp.Compare(a.Name, b.Name) })
	return append(slices.Clip(e.Topics), tagged...)
}

// pendingIn returns the erasures that wait for a topic's table. After an undo, those of the deleted
// topic do too. The topic may be nil.
func pendingIn(img *metadata.Image, topic *metadata.Topic) (all []*metadata.Erasure) {
	if topic == nil {
		return nil
	}
	has := func(t metadata.ErasedTopic) bool {
		return t.ID == topic.ID || !topic.Continues.IsZero() && (t.ID == topic.ForkOf || t.ID == topic.Continues)
	}
	for e := range img.PendingErasures() {
		if !tableDone(e, topic.ID) && slices.ContainsFunc(topicsOf(e), has) {
			all = append(all, e)
		}
	}
	return all
}

var errLatestBehind = errors.New("the table of latest rows is built again, and its old files go 15 minutes later")

// finishErasures is the last step of erased_rows.go.
func (c *coordinator) finishErasures(ctx context.Context, all []*metadata.Erasure) error {
	for _, e := range all {
		followed, err := iceberg.DerivedSince(ctx, c.s.o.Bucket, LatestDirectory(c.dir), func(m *iceberg.Metadata) bool {
			_, ok := marksOf(m)[markOf(e)]
			return ok
		})
		if err == nil && !followed {
			err = errLatestBehind
		}
		if err == nil {
			err = c.s.annotate(ctx, e, tableDoneKey+c.topic.Hex(), c.uncheckedCopies()...)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// uncheckedCopies returns a receipt's notes on the table.
func (c *coordinator) uncheckedCopies() (notes []string) {
	if c.table.Version > 0 && !c.s.o.Metadata.Image().Tiers() { // otherwise the place "bucket" says so
		notes = append(notes, "chronik cannot check object versions, or copies of the bucket")
	}
	if c.table.Meta.KeepsFiles() {
		notes = append(notes, fmt.Sprintf("the files that a rollback has kept in %s/data were not searched",
			c.table.Meta.Location))
	}
	return notes
}

// annotate sets a key in an erasure's state, unless this node may have listed the wrong bucket.
func (s *Service) annotate(ctx context.Context, e *metadata.Erasure, key string, notes ...string) error {
	if err := s.o.Fenced(); err != nil {
		return err
	}
	change := &metadata.AnnotateErasure{ID: e.ID, Notes: notes, State: map[string]string{key: "done"}}
	return s.o.ChangeErasures(ctx, metadata.ChangeErasures{Annotate: change}, false)
}

// CheckErasure returns what the tables wait for until they lack an erasure's records; "" if
// nothing. One node answers for all tables, and a coordinator adds its reason.
func (s *Service) CheckErasure(img *metadata.Image, e *metadata.Erasure) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	surveys := img.ErasureSurveyor() == s.o.NodeID
	for _, t := range topicsOf(e) {
		topic := img.TopicByID(t.ID)
		switch {
		case tableDone(e, t.ID):
		case topic == nil && surveys:
			return cmp.Or(s.mu.orphaned[t.ID], "the tables of deleted topics are not checked yet")
		case topic == nil:
		case s.mu.coordinators[t.ID] != nil:
			c := s.mu.coordinators[t.ID]
			return fmt.Sprintf("the table of %s: %s", topic.Name, c.erasureStatus())
		case surveys:
			return fmt.Sprintf("the leader of %s/0 has not erased its table yet", topic.Name)
		}
	}
	if surveys && len(e.Searched) > 0 && e.State[deletedKey] == "" {
		return "the tables of deleted topics are not checked yet"
	}
	return ""
}

func (c *coordinator) erasureStatus() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(c.mu.erasing, c.mu.status.Error, "not checked yet")
}

// orphanInterval is the time between two looks at the tables of deleted topics.
const orphanInterval = 10 * time.Second

// watchOrphans answers, on one node, for the tables that have outlived their topics.
// Nobody writes them any more, so the user has to delete them.
func (s *Service) watchOrphans(ctx context.Context) {
	for clock.Sleep(ctx, s.o.Clock, orphanInterval) {
		img := s.o.Metadata.Image()
		if img.PendingErasureCount() == 0 || img.Follows() != "" || img.ErasureSurveyor() != s.o.NodeID {
			continue
		}
		orphaned := map[kafka.TopicID]string{}
		owners := sync.OnceValues(func() (map[string]*metadata.Topic, error) { return s.owners(ctx, img) })
		for e := range img.PendingErasures() {
			if err := s.checkOrphans(ctx, img, e, owners, orphaned); err != nil && ctx.Err() == nil {
				s.o.Logger.Debug("cannot check the tables of deleted topics for an erasure", "error", err)
			}
		}
		s.mu.Lock()
		s.mu.orphaned = orphaned
		s.mu.Unlock()
	}
}

func (s *Service) checkOrphans(ctx context.Context, img *metadata.Image, e *metadata.Erasure,
	owners func() (map[string]*metadata.Topic, error), orphaned map[kafka.TopicID]string) error {
	for _, t := range topicsOf(e) {
		if img.TopicByID(t.ID) != nil || tableDone(e, t.ID) {
			continue
		}
		all, err := owners()
		if err != nil {
			return err
		}
		if orphaned[t.ID] = s.whyOrphaned(img, e, t, all); orphaned[t.ID] == "" {
			if err := s.annotate(ctx, e, tableDoneKey+t.ID.Hex()); err != nil {
				return err
			}
		}
	}
	if len(e.Searched) == 0 || e.State[deletedKey] != "" {
		return nil
	}
	all, err := owners()
	if err != nil {
		return err
	}
	var names, notes []string
	for _, dir := range slices.Sorted(maps.Keys(all)) {
		if all[dir] == nil {
			names = append(names, path.Base(dir))
		}
	}
	if len(names) > 0 {
		notes = append(notes, fmt.Sprintf("the tables of deleted topics were not searched: %s, in %s",
			human.List(names, 10), iceberg.Location(s.o.Bucket, tablesPrefix(img))))
	}
	return s.annotate(ctx, e, deletedKey, notes...)
}

// whyOrphaned says which table may still have the records of a deleted topic; "" if none does. Once
// the metadata have forgotten the topic, only its name tells.
func (s *Service) whyOrphaned(img *metadata.Image, e *metadata.Erasure, t metadata.ErasedTopic,
	owners map[string]*metadata.Topic) string {
	prefix := directoryPrefix(img, t.Name)
	if kept := img.Dropped(t.ID).Restorable; kept != nil {
		prefix = Directory(img, kept)
	}
	for _, dir := range slices.Sorted(maps.Keys(owners)) {
		owner := owners[dir]
		switch {
		case !strings.HasPrefix(dir, prefix) || len(dir) != len(directoryPrefix(img, t.Name))+len(t.ID.Hex()):
		case owner == nil:
			return fmt.Sprintf("topic %s was deleted, but its table has the records; delete %s",
				t.Name, iceberg.Location(s.o.Bucket, dir)) + metadata.NeedsOperator
		case slices.Contains(pendingIn(img, owner), e):
			return fmt.Sprintf("the restored topic %s has not erased its table yet", owner.Name)
		}
	}
	return ""
}

// owners returns the directories of all tables, each with its topic, or nil if that is deleted.
func (s *Service) owners(ctx context.Context, img *metadata.Image) (map[string]*metadata.Topic, error) {
	topics, all := map[string]*metadata.Topic{}, map[string]*metadata.Topic{}
	for t := range img.Topics() {
		topics[Directory(img, t)] = t
	}
	prefix := tablesPrefix(img)
	for after, found := "", true; found; {
		found = false
		for o, err := range s.o.Bucket.List(ctx, prefix, after) {
			if err != nil {
				return nil, err
			}
			name, _, _ := strings.Cut(strings.TrimPrefix(o.Key, prefix), "/")
			all[prefix+name] = topics[prefix+name]
			after, found = prefix+name+"0", true // "0" follows "/", so this skips the table's files
			break
		}
	}
	return all, nil
}
