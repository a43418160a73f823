package budget

import (
	"fmt"
	"log/slog"

	"chronik/internal/base/clock"
	"chronik/internal/base/human"
)

// refusalLog warns of refusals, once a minute for each application. Many responses have no place
// for a message, so the node's log is often the only one with the real cause.
type refusalLog struct {
	logger *slog.Logger
	clock  clock.Clock
	limit  clock.LogLimit[Client]
}

// LogRefusals makes the budget warn whenever it refuses an application.
func (b *Budget) LogRefusals(logger *slog.Logger, c clock.Clock) {
	if b != nil {
		b.log.Store(&refusalLog{logger: logger, clock: c})
	}
}

// Refuse counts and logs the refusal of a client, which is zero if unknown, and returns the error.
// It is for an owner with its own rule of admission. The error names no application, because
// another user may receive it. b must not be nil.
func (b *Budget) Refuse(client Client) error {
	b.refused.Add(1)
	b.warn(client.shortened())
	return fmt.Errorf("the node's memory for %s (%s) is used up: %s, or raise the node's memory limit; "+
		"`chronik cluster status` names the application that creates the most",
		b.kind.Noun, human.Size(b.limit), b.kind.Remedy)
}

func (b *Budget) warn(client Client) {
	l := b.log.Load()
	if l == nil {
		return
	}
	suppressed, ok := l.limit.Allow(client.application().cloned(), l.clock.Now())
	if !ok {
		return
	}
	attrs := []any{"state", b.kind.Noun, "used", human.Size(b.Used()), "limit", human.Size(b.limit)}
	if client != (Client{}) {
		attrs = append(attrs, "user", client.User, "client", client.ID)
	}
	if creators := b.creators.largest(b.Percent(percentLeast)); len(creators) > 0 {
		attrs = append(attrs, "filledBy", creators[0].String())
	}
	attrs = append(attrs, "suppressed", suppressed, "next", b.kind.Remedy+", or raise the node's memory limit")
	l.logger.Warn("client refused: the memory for its state is used up", attrs...)
}
