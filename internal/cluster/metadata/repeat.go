package metadata

import (
	"context"
	"errors"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
)

// repeatPause is the time between attempts while no controller responds.
const repeatPause = 50 * time.Millisecond

func unanswered(err error) bool {
	return errors.Is(err, kafka.ErrRequestTimedOut) || errors.Is(err, kafka.ErrNotController)
}

// Repeat runs a command of a Store again and again until its outcome is known or ctx ends.
func Repeat(ctx context.Context, c clock.Clock, command func() error) error {
	for {
		err := command()
		if !unanswered(err) || !clock.Sleep(ctx, c, repeatPause) {
			return err
		}
	}
}

// CreateAll is like Repeat for Store.CreateTopics. The controller recognizes a repeated command by
// its topic ID.
func CreateAll(ctx context.Context, s Store, c clock.Clock, commands []CreateTopic, validateOnly bool) []CreateTopicResult {
	results := s.CreateTopics(ctx, commands, validateOnly)
	for {
		var again []CreateTopic
		var slots []int
		for i := range results {
			if unanswered(results[i].Err) {
				again = append(again, commands[i])
				slots = append(slots, i)
			}
		}
		if len(again) == 0 || !clock.Sleep(ctx, c, repeatPause) {
			return results
		}
		for i, result := range s.CreateTopics(ctx, again, validateOnly) {
			results[slots[i]] = result
		}
	}
}
