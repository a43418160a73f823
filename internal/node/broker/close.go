package broker

import (
	"context"
	"errors"
	"syscall"
	"time"
)

const (
	abortLimit    = 5 * time.Second // timeout of Close after a failed start
	handOverLimit = 3 * time.Second // time for other nodes to take over leaderships
)

// errNoQuorum ends a handover: leaders cannot be elected without a majority of the voters.
var errNoQuorum = errors.New("a majority of the voters has stopped")

// Close stops the node in the reverse order of its start. It responds to the requests in progress,
// and writes a checkpoint, so that the next start has nothing to replay. The error says what did
// not finish before ctx ended; acknowledged records are durable nevertheless.
func (b *Broker) Close(ctx context.Context) error {
	saves := b.backups != nil && b.Ready() == nil
	b.setState("the node is stopping")
	var errs []error
	keep := func(err error) {
		if err != nil {
			errs = append(errs, err)
		}
	}
	if saves && b.agent != nil { // while this node still has its partitions and groups
		b.saveAtStop(ctx)
	}
	if b.agent != nil && b.controller != nil && b.groups != nil { // before the listeners close, so that clients find the new leaders
		b.handOver(ctx)
	}
	if b.server != nil {
		keep(b.server.Shutdown(ctx))
	}
	if saves && b.agent == nil { // after the last request
		b.saveAtStop(ctx)
	}
	b.stop()
	b.stopUploads()
	b.done.Wait()
	if b.search != nil {
		b.search.Close()
	}
	if b.tables != nil {
		b.tables.Close()
	}
	if b.txns != nil {
		b.txns.Close()
	}
	if b.groups != nil {
		b.groups.Close()
	}
	if b.streams != nil {
		b.streams.Close()
	}
	if b.replicas != nil {
		b.replicas.Close()
	}
	keep(b.closeBucket())
	if b.agent != nil {
		b.agent.Close()
	}
	if b.controller != nil {
		keep(b.controller.Close())
	}
	switch {
	case b.peers != nil:
		keep(b.peers.Close())
	case b.clusterListener != nil:
		keep(b.clusterListener.Close())
	}
	if b.store != nil {
		b.removePid()
		keep(b.store.Close())
	}
	if b.admin != nil {
		keep(b.admin.Close(ctx))
	}
	if b.handlers != nil {
		b.handlers.Audit.Close()
	}
	return errors.Join(errs...)
}

// handOver moves leaderships to other nodes.
func (b *Broker) handOver(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, handOverLimit)
	defer cancel()
	ctx, cancelCause := context.WithCancelCause(ctx)
	defer cancelCause(nil)
	b.cancelHandOver.Store(&cancelCause)
	b.watchQuorum()
	err := b.agent.Shutdown(ctx)
	switch {
	case err == nil:
	case errors.Is(context.Cause(ctx), errNoQuorum):
		b.log.Info("stopping without moving leaderships", "reason", errNoQuorum)
	default:
		b.log.Warn("stopping while this node still leads partitions: no other node took over", "error", err)
	}
}

// watchQuorum cancels a handover once a majority of the voters has stopped. A voter counts as
// stopped if it announced its stop or refuses connections, not if it is merely disconnected.
func (b *Broker) watchQuorum() {
	cancel := b.cancelHandOver.Load()
	if cancel == nil {
		return
	}
	voters, stopped := b.controller.Image().Voters(), 0
	for _, v := range voters {
		if s, ok := b.peers.Status(v.ID); ok && !s.Connected && (s.Left || s.Refused || errors.Is(s.Err, syscall.ECONNREFUSED)) {
			stopped++
		}
	}
	if len(voters)-stopped <= len(voters)/2 {
		(*cancel)(errNoQuorum)
	}
}

// abort closes the components that a failed start has opened.
func (b *Broker) abort() {
	ctx, cancel := context.WithTimeout(context.Background(), abortLimit)
	defer cancel()
	if err := b.Close(ctx); err != nil {
		b.log.Debug("close after a failed start", "error", err)
	}
}
