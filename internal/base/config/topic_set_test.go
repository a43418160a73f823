package config

import "testing"

func TestTopicSet(t *testing.T) {
	var s TopicSet
	a, b := Default().Topic, Default().Topic
	b.RetentionMillis++
	first, other := s.Of(a), s.Of(b)
	if again := s.Of(a); first != again || first == other || *other != b {
		t.Fatal("equal configurations must be the same, different ones not")
	}
	for i := range int64(3 * topicSetMax) {
		b.RetentionBytes = i
		if got := s.Of(b); got.RetentionBytes != i {
			t.Fatalf("got %d, want %d", got.RetentionBytes, i)
		}
	}
	if len(s.all) > topicSetMax || *first != a {
		t.Fatalf("%d configurations are remembered", len(s.all))
	}
}
