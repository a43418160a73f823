package broker

import "context"

// The store checks that each partition has its files, which takes a few system calls per segment.
// A member of a cluster must know the result before its replicas start, or it could be elected with
// a damaged log. Meanwhile it replays the metadata and registers.
//
// A node without a cluster has no other replica to harm, and each log checks its own files when it
// is first used. So with many partitions, such a node serves first.

// checkFirstMax is the number of partitions up to which the check delays no start noticeably.
const checkFirstMax = 1000

// checkFilesEarly begins the check, unless it can wait until the node serves.
func (b *Broker) checkFilesEarly(ctx context.Context) {
	if b.clusterListener == nil && len(b.store.Partitions()) > checkFirstMax {
		return
	}
	b.filesChecked = make(chan struct{})
	b.run(ctx, func(ctx context.Context) {
		defer close(b.filesChecked)
		b.store.CheckFiles(ctx)
	})
}

// awaitFiles waits for the check of checkFilesEarly.
func (b *Broker) awaitFiles(ctx context.Context) error {
	if b.filesChecked == nil {
		return nil
	}
	select {
	case <-b.filesChecked:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// checkFilesLate begins the check that checkFilesEarly has put off.
func (b *Broker) checkFilesLate(ctx context.Context) {
	if b.filesChecked == nil {
		b.run(ctx, b.store.CheckFiles)
	}
}
