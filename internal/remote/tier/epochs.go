package tier

import (
	"context"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/metadata"
)

// recordEpochs copies the leader epochs from the manifests to a tier that lacks some. Uploads keep
// them up to date (pass.list), so this concerns the tiers of earlier releases, restored tiers, and
// backup copies whose topic has become tiered.
func (r *pass) recordEpochs(ctx context.Context) error {
	tier := r.tier()
	if !r.m.o.Metadata.Image().Has(compat.TierEpochs) || !tier.LacksEpochs() || r.epochsRead {
		return nil
	}
	m, err := r.manifest(ctx, tier)
	if err != nil {
		return err
	}
	next := tier
	next.Epochs = metadata.TierEpochs{}
	for o, err := range r.m.manifests.all(ctx, m) {
		if err != nil {
			return err
		}
		next.Epochs = next.Epochs.Append(o.Epochs)
	}
	next.Epochs = next.Epochs.Within(tier.Start, tier.End)
	if next == tier { // the first records have no epoch, as those of a linked cluster may
		r.epochsRead = true
		return nil
	}
	return r.move(ctx, tier, next, "leader epochs of the uploaded records")
}
