package ownership

import (
	"context"

	"chronik/internal/base/clock"
)

// The tests that drive a Guard through package backup cannot be in this package.

const ClaimBytesMax = claimBytesMax

var (
	ErrContested    = errContested
	ErrClaimDamaged = errClaimDamaged
	ErrOwnerUnknown = errOwnerUnknown
	NeedsOperator   = needsOperator
)

func (s *Guard) SetClock(c clock.Clock) { s.o.Clock = c }

func (s *Guard) WriteClaim(ctx context.Context, c *Chain) error { return s.claim(ctx, c, true, false) }

func (s *Guard) RenewIfDue(ctx context.Context) error {
	if !s.claimDue() {
		return nil
	}
	return s.renewClaim(ctx)
}
