package link

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Plan lists the topics and partitions that a link still has to create.
type Plan struct {
	Follow []metadata.FollowTopic
	// Problems say which selected topics cannot be copied, and why.
	Problems []string
	// Findings concern the other parts that the link copies. Only Put sets them.
	Findings []Finding

	configs map[string]SourceConfig // of the new topics
	left    tally                   // what their configurations leave out
}

// notCreated begins the text of a problem that appears only when a plan is carried out.
const notCreated = "cannot be created here: "

// byCause groups the topics of problems by their cause.
func byCause(problems []string) tally {
	all := tally{}
	for _, p := range problems {
		if rest, ok := strings.CutPrefix(p, "topic "); ok {
			name, why, _ := strings.Cut(rest, ": ")
			all.add(why, name)
		}
	}
	return all
}

// discover creates the selected topics and partitions that are missing here. It keeps no state
// between calls.
func (s *Service) discover(ctx context.Context, l *metadata.Link, source *Source) (problems []string, left findings, err error) {
	catalog, err := source.Catalog(ctx, nil)
	if err != nil {
		return nil, nil, err
	}
	plan, err := s.Plan(ctx, l, source, catalog)
	if err != nil {
		return nil, nil, err
	}
	if err := s.claim(ctx, l.Name, plan); err != nil {
		return plan.Problems, nil, err
	}
	errs := make([]error, len(plan.Follow))
	var group errgroup.Group
	group.SetLimit(changesMax) // commands that wait together share one entry
	for i := range plan.Follow {
		group.Go(func() error {
			errs[i] = s.Change(ctx, metadata.ChangeLink{Link: l.Name, Reason: "as in the source of link " + l.Name, Follow: &plan.Follow[i]}, false)
			return nil
		})
	}
	_ = group.Wait() // see errs
	for i, err := range errs {
		switch f := plan.Follow[i]; {
		case err == nil && f.Replaces != nil:
			s.o.Logger.Info("a link has taken over a topic that never had a record", "link", l.Name, "topic", f.Name)
		case errors.Is(err, kafka.ErrTopicAlreadyExists), errors.Is(err, kafka.ErrInvalidUpdateVersion): // the next plan says why
		case err != nil:
			plan.Problems = append(plan.Problems, fmt.Sprintf("topic %s: %s%v", f.Name, notCreated, err))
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
	taken := s.inTheWay(ctx, img, l, catalog)
	for _, name := range slices.Sorted(maps.Keys(catalog.Topics)) {
		there, here := catalog.Topics[name], img.Topic(name)
		want, problem := lacks(img, l, here, there, taken)
		if problem != "" {
			plan.Problems = append(plan.Problems, "topic "+name+": "+problem)
		}
		if !want {
			continue
		}
		if wanted = append(wanted, there); linkOf(img, name) == nil {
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
		if here := img.Topic(there.Name); linkOf(img, there.Name) != nil {
			f.ID = here.ID
		} else {
			f.Config, err = s.topicConfig(l, there.Name, plan.configs[there.Name], plan.left)
			f.Notes = map[string]string{configNote: noteOf(f.Config)}
			if here != nil && err == nil {
				err = s.replacing(&f, here)
			}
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

// lacks reports whether this cluster lacks a topic of the source, or partitions of it. taken is the
// result of inTheWay.
func lacks(img *metadata.Image, l *metadata.Link, here *metadata.Topic, there *SourceTopic, taken map[kafka.TopicID]error) (lacks bool, problem string) {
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
	case here != nil && taken[here.ID] != nil:
		return false, taken[here.ID].Error()
	case here == nil && img.Collision(there.Name) != "":
		return false, "its name collides with topic " + img.Collision(there.Name) + " of this cluster; delete that one, or leave this one out with --exclude"
	case there.Err != nil:
		return false, there.Err.Error()
	}
	return len(there.Partitions) > 0, ""
}

func recreated(t *metadata.LinkedTopic, there *SourceTopic) bool {
	return !t.SourceID.IsZero() && !there.ID.IsZero() && t.SourceID != there.ID
}
