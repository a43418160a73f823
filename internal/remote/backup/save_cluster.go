package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
)

const (
	// stopSaveLimit is how long a stopping node waits for the bucket.
	stopSaveLimit = 3 * time.Second
	// reportsLimit is how long a flush waits for the reports of the nodes.
	reportsLimit = 3 * time.Second
)

var saveReportRPC = peer.RPC[peer.None, peer.None]{Method: peer.SaveReport, Request: peer.Empty, Response: peer.Empty}

// saveCommitted returns once a backup has all changes that were committed before the call.
func (s *Service) saveCommitted(ctx context.Context) error {
	if err := s.o.Store.Barrier(ctx); err != nil {
		return err
	}
	return s.SaveMetadata(ctx)
}

// saveReports makes all live nodes save the ends of their logs and the offsets of their groups.
// Below SaveLevel only this node saves its report.
func (s *Service) saveReports(ctx context.Context) error {
	img := s.o.Store.Image()
	var calls errgroup.Group
	calls.Go(func() error { return s.SaveReport(ctx) })
	for node := range img.Brokers() {
		if node.Fenced || node.ID == s.o.NodeID || s.o.Peers == nil || img.Level() < SaveLevel {
			continue
		}
		calls.Go(func() error {
			if _, err := saveReportRPC.Call(ctx, s.o.Peers, node.ID, peer.None{}); err != nil {
				return fmt.Errorf("node %d: %w", node.ID, err)
			}
			return nil
		})
	}
	return calls.Wait()
}

// SaveAll saves the metadata and the reports of the nodes.
func (s *Service) SaveAll(ctx context.Context) error {
	if err := s.saveCommitted(ctx); err != nil {
		return err
	}
	return s.saveReports(ctx)
}

// answerSaveReport handles the saveReports calls of other nodes.
func (s *Service) answerSaveReport(ctx context.Context, _ peer.Identity, _ peer.None) (peer.None, error) {
	if err := s.o.Store.Barrier(ctx); err != nil { // a promotion may just have ended
		return peer.None{}, err
	}
	return peer.None{}, s.SaveReport(ctx)
}

// SaveFlushed follows a flush. It saves the metadata, which refer to the new objects, and the
// nodes' reports, which a restore also needs.
func (s *Service) SaveFlushed(ctx context.Context) error {
	if err := s.saveCommitted(ctx); err != nil {
		return kafka.ErrKafkaStorageError.With("the records are uploaded, but the backup that names them is not: %v", err)
	}
	ctx, cancel := context.WithTimeout(ctx, reportsLimit)
	defer cancel()
	if err := s.saveReports(ctx); err != nil {
		s.o.Logger.Warn("not all offsets of groups were saved with a flush; the next backup has them", "error", err)
	}
	return nil
}

// SaveAtStop saves the changes since the last backup. Saving the metadata needs no quorum; the
// reports need a valid lease.
func (s *Service) SaveAtStop(ctx context.Context, leaseValid func() bool) {
	if ctx.Err() != nil || s.o.Store.Image().Follows() != "" {
		return
	}
	limit := stopSaveLimit
	if deadline, ok := ctx.Deadline(); ok { // the rest of the stop needs time, too
		limit = min(limit, time.Until(deadline)/4)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := s.SaveMetadata(ctx)
	if err == nil && leaseValid() {
		err = s.saveReports(ctx)
	}
	if err != nil && !errors.Is(err, ErrFenced) {
		s.o.Logger.Warn("stopping without a complete backup in the bucket; a restore would use the last one", "error", err)
	}
}
