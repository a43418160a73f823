package share

import "context"

// writeLetters writes dead letters until no record waits for one.
func (p *partition) writeLetters(ctx context.Context) {
	s := p.service
	for failures := 0; ; {
		var runs []Run
		var version uint64
		var topic string
		p.update(func(w *window) {
			runs, version, topic = w.archiving(), w.version, w.rules.DeadLetterTopic
			p.mu.lettering = len(runs) > 0
		})
		// Store the cause first. Otherwise the next leader could deliver a record that already has
		// a dead letter.
		if len(runs) == 0 || p.awaitStored(ctx, version) != nil {
			return
		}
		end, err := runs[len(runs)-1].End, error(nil)
		if topic != "" {
			end, err = s.opts.DeadLetters.Write(ctx, p.key, runs)
		} else {
			p.warn("records are archived without dead letters: errors.deadletterqueue.topic.name was removed", "offset", runs[0].First)
		}
		p.update(func(w *window) {
			w.lettersWritten(runs, end)
			if p.mu.letterErr = err; err != nil && failures%quietFailures == quietFailures-1 {
				w.version++ // only a write finds out that the group was deleted or reset
			}
		})
		if err == nil {
			failures = 0
			continue
		}
		if !s.pause(ctx, failures) {
			return
		}
		if failures++; failures >= quietFailures {
			p.warn("cannot write dead letters; their records stay in the queue", "deadLetterTopic", topic, "error", err)
		}
	}
}
