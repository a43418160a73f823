package decide

import (
	"maps"
	"slices"

	"chronik/internal/base/compat"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

func (s State) changeErasures(c metadata.ChangeErasures) (Decision, error) {
	if err := s.Image.Require(compat.Erasures); err != nil {
		return Decision{}, err
	}
	var m *pb.ErasuresChanged
	var reason string
	var err error
	switch {
	case c.Erase != nil:
		reason = "records erased"
		m, err = s.erase(c.Erase)
	case c.Annotate != nil:
		reason = "erasure annotated"
		m, err = s.annotateErasure(c.Annotate)
	case c.Progress != nil:
		reason = "erasure checked"
		m, err = s.erasureProgress(c.Progress)
	case c.Copy != nil:
		reason = "erasures copied"
		m = copyErasures(c.Copy)
	default:
		reason = "erased offsets have expired"
		m = s.trimErased(c.Trim)
	}
	if m == nil || err != nil {
		return Decision{}, err
	}
	if err := metadata.CheckErasures(m); err != nil {
		return Decision{}, kafka.ErrInvalidRequest.With("%v", err)
	}
	return Decision{Records: []*pb.Record{{Reason: reason, Kind: &pb.Record_ErasuresChanged{ErasuresChanged: m}}}}, nil
}

// erase returns nil if an earlier attempt has succeeded.
func (s State) erase(c *metadata.Erase) (*pb.ErasuresChanged, error) {
	switch {
	case c.Request == [16]byte{}:
		return nil, kafka.ErrInvalidRequest.With("an erasure needs a request ID")
	case s.Image.ErasureOf(c.Request) != nil:
		return nil, nil
	case s.Image.Follows() != "":
		return nil, kafka.ErrPolicyViolation.With("this cluster is a standby, or is being restored; " +
			"erase the records on the primary, or after the restore")
	case s.Image.PendingErasureCount() >= metadata.ErasuresMax:
		return nil, kafka.ErrPolicyViolation.With("%d erasures are pending, which is the limit; "+
			"chronik erasures shows what they wait for", metadata.ErasuresMax)
	}
	parts, err := s.erasedParts(c.Partitions)
	if err != nil {
		return nil, err
	}
	if len(parts)+len(c.Searched) == 0 {
		return nil, kafka.ErrInvalidRequest.With("an erasure needs a record, or a topic that was searched")
	}
	e := &metadata.Erasure{ID: 1, Request: c.Request, By: utf8Text(c.By), Searched: c.Searched, State: c.State}
	e.Notes = lists.Map(c.Notes, utf8Text)
	for earlier := range s.Image.Erasures() {
		e.ID = earlier.ID + 1
	}
	for _, id := range slices.SortedFunc(maps.Keys(parts), kafka.TopicPartition.Compare) {
		e.Partitions = append(e.Partitions, metadata.ErasedPartition{Partition: id, Offsets: parts[id].Pack()})
	}
	return &pb.ErasuresChanged{Started: metadata.ErasureMessage(e)}, nil
}

// erasedParts checks the offsets of a request, and replaces unknown epochs.
func (s State) erasedParts(requested []metadata.ErasedPartition) (map[kafka.TopicPartition]erased.List, error) {
	parts := map[kafka.TopicPartition]erased.List{}
	var records int64
	for _, part := range requested {
		p, err := s.erasable(part.Partition)
		if err != nil {
			return nil, err
		}
		offsets, err := part.Offsets.Unpack()
		if err != nil {
			return nil, kafka.ErrInvalidRequest.With("%v", err)
		}
		if offsets.Count() > metadata.ErasedRecordsMax-records {
			return nil, kafka.ErrPolicyViolation.With("one erasure takes at most %d records; "+
				"erase them in parts, such as one topic at a time", metadata.ErasedRecordsMax)
		}
		if offsets.Empty() {
			continue
		}
		records += offsets.Count()
		parts[part.Partition] = parts[part.Partition].With(offsets.AsOf(p.LeaderEpoch))
	}
	return parts, nil
}

// erasable returns a partition unless its records must not be erased.
func (s State) erasable(id kafka.TopicPartition) (*metadata.Partition, error) {
	if kept := s.Image.Dropped(id.Topic).Restorable; kept != nil && kept.Partitions.At(id.Partition) != nil {
		return kept.Partitions.At(id.Partition), nil
	}
	topic, p, err := s.find(id)
	if err != nil {
		return nil, err
	}
	if topic.Internal {
		return nil, kafka.ErrInvalidTopic.With("topic %s is internal, so its records cannot be erased", topic.Name)
	}
	if l := s.Image.LinkedTopic(topic.ID); l != nil && l.State.Fed() {
		return nil, kafka.ErrPolicyViolation.With("topic %s follows link %s, whose cutover compares its records with "+
			"the source's; erase them after the cutover", topic.Name, l.Link)
	}
	return p, nil
}

func (s State) findErasure(id metadata.ErasureID) (*metadata.Erasure, error) {
	if e := s.Image.Erasure(id); e != nil {
		return e, nil
	}
	return nil, kafka.ErrInvalidRequest.With("there is no erasure %d", id)
}

func (s State) annotateErasure(c *metadata.AnnotateErasure) (*pb.ErasuresChanged, error) {
	if _, err := s.findErasure(c.ID); err != nil {
		return nil, err
	}
	m := &pb.ErasureProgress{Id: int64(c.ID), Notes: lists.Map(c.Notes, utf8Text), State: textEntries(c.State)}
	return &pb.ErasuresChanged{Progress: m}, nil
}

func (s State) erasureProgress(c *metadata.ErasureProgress) (*pb.ErasuresChanged, error) {
	e, err := s.findErasure(c.ID)
	if err != nil || e.Complete() {
		return nil, err
	}
	if c.Layout != s.Image.ErasureLayout(e) {
		return nil, kafka.ErrInvalidUpdateVersion.With("nodes or partitions have changed since erasure %d was checked", c.ID)
	}
	m := &pb.ErasureProgress{Id: int64(c.ID), Notes: lists.Map(c.Notes, utf8Text), Waiting: textEntries(c.Waiting)}
	return &pb.ErasuresChanged{Progress: m}, nil
}

func textEntries(values map[string]string) []*pb.ConfigEntry {
	entries := metadata.ConfigEntries(values)
	for _, e := range entries {
		e.Key, e.Value = utf8Text(e.Key), utf8Text(e.Value)
	}
	return entries
}

func copyErasures(c *metadata.CopyErasures) *pb.ErasuresChanged {
	if len(c.Lists)+len(c.Erasures) == 0 {
		return nil
	}
	m := &pb.ErasuresChanged{Listed: lists.Map(c.Lists, metadata.ErasedPartitionMessage)}
	for _, e := range c.Erasures {
		m.Copied = append(m.Copied, metadata.ErasureMessage(&e))
	}
	return m
}

// trimErased never trims what the bucket still has, whatever the leader says.
func (s State) trimErased(trims []metadata.TrimErased) *pb.ErasuresChanged {
	m := &pb.ErasuresChanged{}
	for _, t := range trims {
		id := t.Partition
		p := s.Image.Partition(id)
		if p == nil || p.LeaderEpoch != t.LeaderEpoch || s.Image.Erasing(id) {
			continue
		}
		below := t.Below
		if p.Tier != nil {
			below = min(below, p.Tier.RestorableStart())
		}
		if s.Image.Erased(id).Overlaps(0, below) {
			trim := &pb.ErasuresChanged_Trim{TopicId: id.Topic[:], Index: id.Partition, Below: int64(below)}
			m.Trimmed = append(m.Trimmed, trim)
		}
	}
	if len(m.Trimmed) == 0 {
		return nil
	}
	return m
}
