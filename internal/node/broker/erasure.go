package broker

import (
	"context"

	"chronik/internal/cluster/erasure"
	"chronik/internal/cluster/metadata"
)

// startErasure starts to erase listed records, and to answer for all places that have copies. It
// runs after the services that own them.
func (b *Broker) startErasure(ctx context.Context) error {
	replicas := erasure.NewReplicas(erasure.ReplicaOptions{
		Node: b.id, Metadata: b.controller, Store: b.store, Replicas: b.replicas,
		Clock: b.deps.Clock, Logger: b.logger("erasure"), EraseIndexes: b.search.EraseRemoved,
	})
	checks := map[string][]erasure.Check{
		metadata.PlaceReplicas: {replicas.Check, b.search.CheckErasure},
		metadata.PlaceBucket:   {b.checkErasedInBucket},
		metadata.PlaceTables:   {b.checkErasedInTables},
	}
	if b.bucket == nil {
		checks[metadata.PlaceBucket] = []erasure.Check{erasure.WithoutBucket(b.id)}
		checks[metadata.PlaceTables] = []erasure.Check{erasure.WithoutBucket(b.id)}
	}
	receipts := erasure.NewReceipts(erasure.Options{
		Node: b.id, Metadata: b.controller, Peers: b.endpoint(), Checks: checks,
		Clock: b.deps.Clock, Logger: b.logger("erasure"),
	})
	b.run(ctx, replicas.Run)
	b.run(ctx, receipts.Run)
	return nil
}

func (b *Broker) checkErasedInBucket(_ context.Context, img *metadata.Image, e *metadata.Erasure) (f erasure.Finding) {
	b.remote.DropErased(img, e)
	f.Waiting, f.Notes = b.uploads.CheckErasure(img, e)
	return f
}

func (b *Broker) checkErasedInTables(_ context.Context, img *metadata.Image, e *metadata.Erasure) erasure.Finding {
	return erasure.Finding{Waiting: b.tables.CheckErasure(img, e)}
}
