package config

import "sync"

// TopicSet returns one pointer for equal topic configurations: a node has thousands of partitions,
// and few different configurations. The zero value is empty. It is safe for concurrent use.
type TopicSet struct {
	mu  sync.Mutex
	all map[Topic]*Topic
}

// topicSetMax bounds the configurations that a TopicSet remembers.
const topicSetMax = 1024

// Of returns a configuration that equals t. It must not be modified.
func (s *TopicSet) Of(t Topic) *Topic {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.all[t]; known != nil {
		return known
	}
	if s.all == nil || len(s.all) >= topicSetMax { // configurations in use remain valid
		s.all = map[Topic]*Topic{}
	}
	c := new(Topic) // not t, which would be allocated for each call
	*c = t
	s.all[t] = c
	return c
}
