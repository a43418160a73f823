package standby

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
)

const (
	// takenOver is the saver's name in logs and status messages.
	takenOver = "records that were taken over"
	// savesAtOnce is the number of partitions that are flushed at a time.
	savesAtOnce = 32
	// saveLimit ends an attempt to save the records that were taken over. The next attempt
	// continues the work.
	saveLimit = 10 * time.Minute
)

// saver runs on the controller's node after a promotion. It uploads the records that came from the
// replaced cluster's packs, and saves the groups' offsets, so that those packs can be deleted.
// Clients do not wait for it.
type saver struct {
	s    *Service
	done string // the directory in which nothing is left to save
}

func (v *saver) poll(ctx context.Context, img *metadata.Image) error {
	o, directory := &v.s.o, img.BucketDirectory()
	if img.Follows() != "" || directory == img.ClusterID() || directory == v.done || o.Store.Controller() != o.NodeID ||
		errors.Is(o.Fenced(), backup.ErrFenced) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, saveLimit)
	defer cancel()
	result, unsaved, err := backup.Takeover(ctx, o.Bucket, directory, img.ClusterID())
	if err != nil || result == nil {
		return err
	}
	if unsaved {
		if err := v.save(ctx, img, result); err != nil {
			return err
		}
		o.Logger.Info("the records of the replaced cluster are saved in the bucket", "directory", directory)
	}
	v.done = directory
	return nil
}

func (v *saver) save(ctx context.Context, img *metadata.Image, result *backup.Result) error {
	o := &v.s.o
	if err := o.Save(ctx); err != nil { // the groups need not wait for the records
		return err
	}
	ends := logEnds(result.Ends)
	flushes, flushing := errgroup.WithContext(ctx)
	flushes.SetLimit(savesAtOnce)
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			id := topic.TopicPartition(p.Index)
			end := img.TierOf(id).End
			if !img.Uploads(topic) || result.Ends != nil && end >= ends[place{id.Topic.Hex(), id.Partition}] {
				continue
			}
			flushes.Go(func() error {
				if err := o.Flush(flushing, id); err != nil {
					return fmt.Errorf("upload %s/%d: %w", topic.Name, id.Partition, err)
				}
				return nil
			})
		}
	}
	if err := flushes.Wait(); err != nil {
		return err
	}
	if err := o.Save(ctx); err != nil {
		return err
	}
	return backup.MarkSaved(ctx, o.Bucket, img.BucketDirectory(), img.ClusterID(), o.Clock.Now().UnixMilli())
}

// logEnds returns the ends of logs by the ID of the topic.
func logEnds(logs []backup.Log) map[place]kafka.Offset {
	ends := make(map[place]kafka.Offset, len(logs))
	for _, l := range logs {
		ends[place{l.Topic, l.Partition}] = l.End
	}
	return ends
}
