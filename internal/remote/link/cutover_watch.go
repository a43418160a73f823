package link

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// watch returns the problems of open topics whose source has got records since the cutover.
func (s *Service) watch(ctx context.Context, l *metadata.Link, source *Source) ([]string, error) {
	if s.o.Store.Controller() != s.o.NodeID {
		return nil, nil
	}
	img := s.o.Store.Image()
	var open []linkedTopic
	for topic, t := range img.LinkedTopics(l.Name) {
		if t.State == metadata.LinkOpen {
			open = append(open, linkedTopic{topic, t})
		}
	}
	grown, err := source.growth(ctx, img, open)
	slices.Sort(grown)
	return grown, err
}

// knownEnds returns the ends that the source's partitions should have if no other producer has
// written there. ok is false while a return is sending records.
func knownEnds(img *metadata.Image, t linkedTopic) (ends []kafka.Offset, ok bool) {
	if t.Notes[returnNote] != "" {
		err := json.Unmarshal([]byte(t.Notes[sentNote]), &ends)
		return ends, err == nil
	}
	for p := range t.Partitions.All() {
		ends = append(ends, img.LinkedPartition(t.TopicPartition(p.Index)).Cutover)
	}
	return ends, true
}

// growth returns a sentence for each open topic that has grown at the source.
func (s *Source) growth(ctx context.Context, img *metadata.Image, topics []linkedTopic) (grown []string, err error) {
	if len(topics) == 0 {
		return nil, nil
	}
	catalog, err := s.Catalog(ctx, namesOf(topics))
	if err != nil {
		return nil, err
	}
	var names []Name
	for _, t := range topics {
		if there := catalog.Topics[t.Name]; there != nil && there.Err == nil { // it may be deleted by now
			for i := range there.Partitions {
				names = append(names, Name{t.Name, int32(i)})
			}
		}
	}
	ends, err := s.Offsets(ctx, Latest, names)
	for _, t := range topics {
		there := catalog.Topics[t.Name]
		known, ok := knownEnds(img, t)
		if there == nil || !ok {
			continue
		}
		var more kafka.Offset
		var where []string
		for i := range int32(len(there.Partitions)) {
			n, from := Name{t.Name, i}, kafka.Offset(0)
			if int(i) < len(known) && !recreated(t.LinkedTopic, there) {
				from = known[i]
			}
			if ends[n] > from {
				more, where = more+ends[n]-from, append(where, fmt.Sprintf("%s from offset %d", n, from))
			}
		}
		if more > 0 {
			grown = append(grown, fmt.Sprintf("topic %s: the source has grown by %s since the cutover, which are not copied: %s; "+
				"stop its producers, and send their records here", t.Name, human.Count(int64(more), "offset"), some(where)))
		}
	}
	return grown, err
}
