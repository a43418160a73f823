package link

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Plan is what a link has to create so that this cluster has all that the link selects.
type Plan struct {
	Follow []metadata.FollowTopic
	// Problems say which selected topics cannot be copied, and why.
	Problems []string
	// Findings are about the rest that the link copies. Only Put sets them.
	Findings []Finding

	configs map[string]SourceConfig // of the new topics
	left    tally                   // what their configurations leave out
}

// discover creates what is missing. Nothing is remembered between two calls.
func (s *Service) discover(ctx context.Context, l *metadata.Link, source *Source) (problems []string, left findings, err error) {
	catalog, err := source.Catalog(ctx, nil)
	if err != nil {
		return nil, nil, err
	}
	plan, err := s.Plan(ctx, l, source, catalog)
	if err != nil {
		return nil, nil, err
	}
	errs := make([]error, len(plan.Follow))
	var group errgroup.Group
	group.SetLimit(choresMax) // commands that wait together share one entry
	for i := range plan.Follow {
		group.Go(func() error {
			errs[i] = s.Change(ctx, metadata.ChangeLink{Link: l.Name, Reason: "as in the source of link " + l.Name, Follow: &plan.Follow[i]}, false)
			return nil
		})
	}
	_ = group.Wait() // see errs
	for i, err := range errs {
		if err != nil && !errors.Is(err, kafka.ErrTopicAlreadyExists) { // the next plan says whose topic that is
			plan.Problems = append(plan.Problems, fmt.Sprintf("topic %s: %v", plan.Follow[i].Name, err))
		}
	}
	return plan.Problems, topicsLeft(s.o.Store.Image(), l, catalog), nil
}

// Plan compares the source's topics with those of this cluster. It changes nothing.
func (s *Service) Plan(ctx context.Context, l *metadata.Link, source *Source, catalog *Catalog) (*Plan, error) {
	img, plan := s.o.Store.Image(), &Plan{left: tally{}}
	var wanted []*SourceTopic
	var names []Name
	var created []string
	for _, name := range slices.Sorted(maps.Keys(catalog.Topics)) {
		there, here := catalog.Topics[name], img.Topic(name)
		want, problem := lacks(img, l, here, there)
		if problem != "" {
			plan.Problems = append(plan.Problems, "topic "+name+": "+problem)
		}
		if !want {
			continue
		}
		if wanted = append(wanted, there); here == nil {
			created = append(created, name)
		}
		for i := range there.Partitions {
			names = append(names, Name{name, int32(i)})
		}
	}
	var err error
	if plan.configs, err = source.TopicConfigs(ctx, created); err != nil {
		return nil, err
	}
	starts, startsErr := source.Offsets(ctx, Earliest, names)
	for _, there := range wanted {
		f := metadata.FollowTopic{Name: there.Name, ID: kafka.NewTopicID(), SourceID: there.ID}
		var err error
		if here := img.Topic(there.Name); here != nil {
			f.ID = here.ID
		} else {
			f.Config, err = s.topicConfig(l, there.Name, plan.configs[there.Name], plan.left)
			f.Notes = map[string]string{configNote: noteOf(f.Config)}
		}
		for i := range there.Partitions {
			start, ok := starts[Name{there.Name, int32(i)}]
			if f.Starts = append(f.Starts, start); !ok && err == nil {
				err = fmt.Errorf("the source does not say where partition %d begins: %w", i, startsErr)
			}
		}
		if err != nil {
			plan.Problems = append(plan.Problems, fmt.Sprintf("topic %s: %v", there.Name, err))
		} else {
			plan.Follow = append(plan.Follow, f)
		}
	}
	return plan, nil
}

// lacks reports whether this cluster lacks a topic of the source, or partitions of it.
func lacks(img *metadata.Image, l *metadata.Link, here *metadata.Topic, there *SourceTopic) (lacks bool, problem string) {
	if here != nil {
		if t := img.LinkedTopic(here.ID); t != nil && t.Link == l.Name {
			return t.State.Fetches() && !recreated(t, there) && len(there.Partitions) > here.Partitions.Len(), ""
		}
	}
	switch {
	case there.Internal || !l.Selects(there.Name):
		return false, ""
	case linkOf(img, there.Name) != nil:
		return false, "this cluster has it from link " + linkOf(img, there.Name).Name + "; leave the name out with --exclude"
	case here != nil: // it may have moved here with a link that is deleted
		return false, "this cluster has another topic of that name, whose records the source may lack; leave the name out with --exclude"
	case img.Collision(there.Name) != "":
		return false, "its name collides with topic " + img.Collision(there.Name) + " of this cluster; leave it out with --exclude"
	case there.Err != nil:
		return false, there.Err.Error()
	}
	return len(there.Partitions) > 0, ""
}

func recreated(t *metadata.LinkedTopic, there *SourceTopic) bool {
	return !t.SourceID.IsZero() && !there.ID.IsZero() && t.SourceID != there.ID
}
