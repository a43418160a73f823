package streams

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
)

// join repartitions topic a into r, and joins r with topic b in a store. Its reader comes first.
func join() []Subtopology {
	return []Subtopology{
		{SubtopologyID: "0", SourceTopics: []string{"b"}, RepartitionSourceTopics: []kmsg.TopicInfo{{Topic: "r"}},
			StateChangelogTopics: []kmsg.TopicInfo{{Topic: "log"}},
			CopartitionGroups:    []CopartitionGroup{{SourceTopics: []int16{0}, RepartitionSourceTopics: []int16{0}}}},
		{SubtopologyID: "1", SourceTopics: []string{"a"}, RepartitionSinkTopics: []string{"r"}},
	}
}

func TestLayout(t *testing.T) {
	type counts = map[string]int32
	same := func([]Subtopology) {}
	for name, tc := range map[string]struct {
		change func([]Subtopology)
		topics counts
		want   string
	}{
		"no source":       {same, counts{"a": 5}, "status 1"},
		"joined":          {same, counts{"a": 5, "b": 3}, "status 3 log:3 r:3"},
		"half created":    {same, counts{"a": 5, "b": 3, "r": 3}, "status 3 log:3"},
		"ready":           {same, counts{"a": 5, "b": 3, "r": 3, "log": 3}, "map[0:3 1:5]"},
		"source grown":    {same, counts{"a": 5, "b": 4, "r": 3, "log": 3}, "status 2"},
		"wrong changelog": {same, counts{"a": 5, "b": 3, "r": 3, "log": 4}, "status 2"},
		"merged":          {func(s []Subtopology) { s[0].CopartitionGroups = nil }, counts{"a": 5, "b": 3}, "status 3 log:5 r:5"},
		"set count":       {func(s []Subtopology) { s[0].RepartitionSourceTopics[0].NumPartitions = 7 }, counts{"a": 5, "b": 3}, "status 2"},
		"source as log":   {func(s []Subtopology) { s[0].StateChangelogTopics[0].Topic = "b" }, counts{"a": 5, "b": 3}, "status 3 r:3"},
		"no own source":   {func(s []Subtopology) { s[0].SourceTopics, s[0].CopartitionGroups[0].SourceTopics = nil, nil }, counts{"a": 5}, "status 3 log:5 r:5"},
	} {
		s := join()
		tc.change(s)
		topology, err := NewTopology(0, s)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		l := topology.Layout(func(topic string) int32 { return tc.topics[topic] })
		got := fmt.Sprint(l.Tasks)
		if l.Problem != nil {
			got = fmt.Sprint("status ", l.Problem.StatusCode)
		}
		for _, m := range l.Missing {
			got += fmt.Sprintf(" %s:%d", m.Topic, m.NumPartitions)
		}
		if got != tc.want {
			t.Errorf("%s: %s, want %s", name, got, tc.want)
		}
	}
}

func TestInvalidTopology(t *testing.T) {
	for want, change := range map[string]func([]Subtopology){
		"defined twice":      func(s []Subtopology) { s[1].SubtopologyID = "0" },
		"No source topics":   func(s []Subtopology) { s[1].SourceTopics = nil },
		"both read":          func(s []Subtopology) { s[1].SourceTopics[0] = "b" },
		"prohibited":         func(s []Subtopology) { s[1].SourceTopics[0] = kafka.OffsetsTopic },
		"a b":                func(s []Subtopology) { s[1].SourceTopics[0] = "a b" },
		"no partition count": func(s []Subtopology) { s[1].RepartitionSinkTopics = nil },
		"undefined":          func(s []Subtopology) { s[0].StateChangelogTopics[0].NumPartitions = 1 },
		"-1 partitions":      func(s []Subtopology) { s[0].RepartitionSourceTopics[0].NumPartitions = -1 },
		"copartition group":  func(s []Subtopology) { s[0].CopartitionGroups[0].SourceTopics[0] = 1 },
		"the maximum":        func(s []Subtopology) { s[1].SourceTopics = make([]string, TopicsMax) },
	} {
		s := join()
		change(s)
		if _, err := NewTopology(0, s); !errors.Is(err, kafka.ErrStreamsInvalidTopology) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
