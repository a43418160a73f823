package metadata

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/human"
)

// A standby, or a cluster that is being restored, may have a lower level than the cluster whose
// state it copies. It stores nothing above its own level, or it could not go back to its earlier
// release. So each copy passes through a Sieve, which also notes what it has held back.
//
// Suppose that the primary has paused a group at level 18. A standby at level 17 copies the group's
// offsets, and reports that it lacks the pause. Once it is raised, it copies everything again.

// Sieve holds back the state that is above a level.
type Sieve struct {
	Level compat.Level
	// Needed is the highest level of what was held back; 0 if nothing was.
	Needed compat.Level
	held   map[string]bool
}

// Passes reports whether the sieve's level allows an item that needs a level. If not, it notes the
// item, which the format describes for people.
func (s *Sieve) Passes(needs compat.Level, format string, args ...any) bool {
	if needs <= s.Level {
		return true
	}
	if s.held == nil {
		s.held = map[string]bool{}
	}
	s.held[fmt.Sprintf(format, args...)] = true
	s.Needed = max(s.Needed, needs)
	return false
}

// Held describes what was held back; "" if nothing was.
func (s *Sieve) Held() string {
	if len(s.held) == 0 {
		return ""
	}
	return fmt.Sprintf("this cluster is at level %d, and needs level %d for %s",
		s.Level, s.Needed, human.List(slices.Sorted(maps.Keys(s.held)), 10))
}

// Feature returns what a cluster needs to store resources of a type.
func (t ResourceType) Feature() compat.Feature {
	switch t {
	case PauseResource:
		return compat.GroupPauses
	case ResetResource:
		return compat.RunningMoves
	}
	return compat.Feature{}
}

// keysOf has the functions that look up a key, by resource type.
var keysOf = map[ResourceType]func(string) *config.Key{
	TopicResource:         config.TopicKey,
	BrokerResource:        config.BrokerKey,
	GroupResource:         config.GroupKey,
	ClientMetricsResource: config.ClientMetricsKey,
}

// Config returns a copy of a resource's configuration without what is above the level.
func (s *Sieve) Config(r Resource, values map[string]string) map[string]string {
	name := cmp.Or(r.Name, "all brokers")
	if f := r.Type.Feature(); len(values) == 0 || !s.Passes(f.Level, "%s (%s)", f.Name, name) {
		return nil
	}
	kept := maps.Clone(values)
	if lookUp := keysOf[r.Type]; lookUp != nil {
		maps.DeleteFunc(kept, func(key, value string) bool {
			k := lookUp(key)
			return k.CheckLevel(s.Level, value) != nil && !s.Passes(k.Level, "%s (%s)", key, name)
		})
	}
	return kept
}

// Dropped returns a deleted topic without what is above the level. Below compat.CutOffs, what an
// election has cut off is like any deleted topic, so that its objects stay.
func (s *Sieve) Dropped(d DroppedTier) DroppedTier {
	d.CutOff = d.CutOff && s.Passes(compat.CutOffs.Level, "the records that an election has cut off (%s)", d.Name)
	if d.Restorable != nil {
		topic := *d.Restorable
		topic.Config = s.Config(Resource{Type: TopicResource, Name: d.Name}, topic.Config)
		d.Restorable = &topic
	}
	return d
}

// Image notes all that a copy of another cluster's metadata would lack.
func (s *Sieve) Image(img *Image) {
	for r := range img.ConfiguredResources() {
		s.Config(r, img.Config(r))
	}
	for topic := range img.Topics() {
		s.Config(Resource{Type: TopicResource, Name: topic.Name}, topic.Config)
	}
	for d := range img.DroppedTiers() {
		s.Dropped(d)
	}
}

// Updates reports whether the entry of another cluster has something for the restorable entry own:
// a further partition, or what a lower level had held back.
func (d DroppedTier) Updates(own DroppedTier) bool {
	if d.CutOff && !own.CutOff {
		return true
	}
	return !d.Since.Equal(own.Since) || !maps.Equal(d.Restorable.Config, own.Restorable.Config)
}
