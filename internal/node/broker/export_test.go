package broker

import (
	"context"

	"chronik/internal/base/pace"
)

// Steps is the number of steps of a start.
var Steps = len(services)

// StartStep runs one step of a start.
func (b *Broker) StartStep(ctx context.Context, i int) error { return services[i].start(b, ctx) }

// CPU returns the budget of the node's views.
func (b *Broker) CPU() *pace.CPU { return b.cpu }
