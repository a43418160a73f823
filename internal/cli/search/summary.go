package search

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// summary adds up what the pages of a search have searched.
type summary struct {
	records      int
	covered      map[fetch.TopicPartition]api.CoveredView // the ranges of consecutive pages overlap
	took         time.Duration
	more         bool
	hints        []string
	missing      []api.MissingView
	withoutIndex []string
}

func newSummary() *summary { return &summary{covered: map[fetch.TopicPartition]api.CoveredView{}} }

func (s *summary) add(v *api.SearchView) {
	s.records += len(v.Records)
	for _, c := range v.Covered {
		at := fetch.TopicPartition{Topic: c.Topic, Partition: c.Partition}
		if before, ok := s.covered[at]; ok {
			c.From, c.To = min(c.From, before.From), max(c.To, before.To)
			c.Read = min(c.Read+before.Read, int64(c.To-c.From))
		}
		s.covered[at] = c
	}
	s.took += time.Duration(v.Milliseconds * float64(time.Millisecond))
	s.more, s.withoutIndex = v.More, v.WithoutIndex
	s.hints = appendNew(s.hints, v.Hints)
	s.missing = appendNew(s.missing, v.Missing)
}

func appendNew[T comparable](all, more []T) []T {
	known := all
	for _, one := range more {
		if !slices.Contains(known, one) {
			all = append(all, one)
		}
	}
	return all
}

// print says what was searched. It returns an error if that is not everything.
func (s *summary) print(cmd *cobra.Command) error {
	noteHints(cmd, s.hints)
	var searched, read int64
	for _, c := range s.covered {
		searched += int64(c.To - c.From)
		read += c.Read
	}
	more := ""
	if s.more {
		more = ", there may be more (--limit)"
	}
	output.Note(cmd, "%s%s; searched %s in %v, read %s", human.Count(s.records, "record"), more,
		human.Count(searched, "offset"), s.took.Round(100*time.Microsecond), human.Count(read, "offset"))
	if len(s.withoutIndex) > 0 && s.took > time.Second {
		output.Advise(cmd,
			"without an index: %s; to make searches faster: chronik topic alter %s --config chronik.search=true",
			strings.Join(s.withoutIndex, ", "), s.withoutIndex[0])
	} else if len(s.withoutIndex) == 1 {
		output.Advise(cmd, "%s has no search index (chronik.search=false)", s.withoutIndex[0])
	}
	if len(s.missing) == 0 {
		return nil
	}
	for _, m := range s.missing {
		offsets := ""
		if m.To >= 0 {
			offsets = fmt.Sprintf(", offsets %d to %d", m.From, m.To-1)
		}
		output.Note(cmd, "not searched: %s/%d%s: %s", m.Topic, m.Partition, offsets, m.Reason)
	}
	return errors.New("not everything could be searched")
}
