package link

import (
	"context"
	"fmt"
	"slices"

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
		if there == nil || t.Notes[returnNote] != "" { // a return has sent records
			continue
		}
		var more kafka.Offset
		var where []string
		for i := range int32(len(there.Partitions)) {
			n, known := Name{t.Name, i}, img.LinkedPartition(t.TopicPartition(i)).Cutover
			if recreated(t.LinkedTopic, there) {
				known = 0
			}
			if ends[n] > known {
				more, where = more+ends[n]-known, append(where, fmt.Sprintf("%s from offset %d", n, known))
			}
		}
		if more > 0 {
			grown = append(grown, fmt.Sprintf("topic %s: the source has grown by %d offsets since the cutover, which are not copied: %s; "+
				"stop its producers, and send their records here", t.Name, more, some(where)))
		}
	}
	return grown, err
}
