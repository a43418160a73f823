package replica

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// batchesMax is the maximum number of event batches that are applied together.
const batchesMax = 256

// follow is the manager's loop. It takes the available batches, applies the newest image to the
// partitions that they affect, and publishes the offset of that image.
func (m *Manager) follow(cursor *metadata.Cursor) {
	var next *metadata.Batch
	swept := false
	for m.ctx.Err() == nil {
		w := newWork(m.o.Metadata.Image()) // read before polling: if no batches remain, everything up to this image is applied
		if next != nil {
			w.add(*next)
			next = nil
		}
		drained := false
		for range batchesMax {
			batch, ok := cursor.Poll()
			if !ok {
				drained = true
				break
			}
			w.add(batch)
		}
		if !drained { // the image may be ahead of the events
			w.image = w.last
		}
		w.touch(m.takeRetries()...)
		m.do(w)
		if w.image != nil {
			m.reached(w.image.Offset())
		}
		if !swept {
			swept = true
			m.done.Go(m.sweep)
		}
		if drained {
			next = m.await(cursor)
		}
	}
}

// depose is the manager's second loop. It ends this node's leadership as soon as a newer leader
// epoch is committed, because the follow loop may be waiting for the disk.
func (m *Manager) depose(cursor *metadata.Cursor) {
	for {
		batch, err := cursor.Next(m.ctx)
		if err != nil {
			return
		}
		for _, e := range batch.Events {
			m.deposeBy(e)
		}
	}
}

func (m *Manager) deposeBy(e metadata.Event) {
	switch e := e.(type) {
	case metadata.PartitionLeaderChanged:
		if p := m.find(e.Topic.TopicPartition(e.Partition.Index)); p != nil {
			p.depose(e.Partition)
		}
	case metadata.SnapshotInstalled:
		for d := range metadata.Difference(e.Old, e.New) {
			m.deposeBy(d)
		}
	}
}

// await waits for a batch, or until the loop has to run again.
func (m *Manager) await(cursor *metadata.Cursor) *metadata.Batch {
	ctx, cancel := context.WithCancel(m.ctx)
	defer cancel()
	m.mu.Lock()
	if m.mu.kicked {
		m.mu.kicked = false
		m.mu.Unlock()
		return nil
	}
	m.mu.idle = cancel
	m.mu.Unlock()
	batch, err := cursor.Next(ctx)
	m.mu.Lock()
	m.mu.idle, m.mu.kicked = nil, false
	m.mu.Unlock()
	if err != nil {
		if errors.Is(err, metadata.ErrClosed) {
			m.stop()
		}
		return nil
	}
	return &batch
}

// work lists the partitions and settings that a run of batches affects.
type work struct {
	image   *metadata.Image // the image to apply
	last    *metadata.Image // the image after the last batch
	dirty   map[kafka.TopicPartition]struct{}
	resized map[kafka.TopicPartition]struct{} // partitions with a config default that depends on the replica count
	configs map[kafka.TopicID]struct{}        // topics with a changed configuration
	broker  bool                              // the configuration of brokers changed
	live    bool                              // a broker may have become eligible for in-sync sets
}

func newWork(image *metadata.Image) *work {
	return &work{image: image, dirty: map[kafka.TopicPartition]struct{}{}, resized: map[kafka.TopicPartition]struct{}{}, configs: map[kafka.TopicID]struct{}{}}
}

func (w *work) touch(ids ...kafka.TopicPartition) {
	for _, id := range ids {
		w.dirty[id] = struct{}{}
	}
}

func (w *work) touchTopic(t *metadata.Topic) {
	for i := range t.Partitions.Len() {
		w.touch(t.TopicPartition(int32(i)))
	}
}

func (w *work) add(batch metadata.Batch) {
	w.last = batch.Image
	if batch.Image.Offset() > w.image.Offset() {
		w.image = batch.Image
	}
	for _, e := range batch.Events {
		w.addEvent(batch.Image, e)
	}
}

func (w *work) addEvent(image *metadata.Image, e metadata.Event) {
	switch e := e.(type) {
	case metadata.TopicDeleted:
		w.touchTopic(e.Topic)
	case metadata.PartitionAssigned:
		id := e.Topic.TopicPartition(e.Partition.Index)
		w.touch(id)
		w.resized[id] = struct{}{}
	case metadata.PartitionLeaderChanged:
		w.touch(e.Topic.TopicPartition(e.Partition.Index))
	case metadata.ISRUpdated:
		w.touch(e.Topic.TopicPartition(e.Partition.Index))
	case metadata.TierChanged:
		w.touch(e.Topic.TopicPartition(e.Partition.Index))
	case metadata.ConfigChanged:
		switch e.Resource.Type {
		case metadata.TopicResource:
			if t := image.Topic(e.Resource.Name); t != nil {
				w.configs[t.ID] = struct{}{}
			}
		case metadata.BrokerResource:
			w.broker = true
		}
	case metadata.BrokerRegistered, metadata.BrokerRemoved, metadata.LevelRaised: // min.insync.replicas depends on them
		w.broker, w.live = true, true
	case metadata.BrokerUnfenced, metadata.BrokerStateChanged: // the broker may be eligible for in-sync sets again
		w.live = true
	case metadata.SnapshotInstalled:
		w.broker, w.live = true, true
		for d := range metadata.Difference(e.Old, e.New) {
			w.addEvent(e.New, d)
		}
	}
}

// do applies w.image to the affected partitions, many at a time.
func (m *Manager) do(w *work) {
	if w.broker {
		m.reloadConfig(w.image)
		for _, p := range m.all() {
			w.configs[p.id.Topic] = struct{}{}
		}
	}
	for id := range w.configs {
		if t := w.image.TopicByID(id); t != nil {
			w.touchTopic(t)
		}
	}
	ids := slices.SortedFunc(maps.Keys(w.dirty), kafka.TopicPartition.Compare)
	var kept, gone []kafka.TopicPartition
	for _, id := range ids {
		if meta := w.image.Partition(id); meta != nil && slices.Contains(meta.Replicas, m.o.Broker) {
			kept = append(kept, id)
			continue
		}
		m.forget(id, w.image.TopicByID(id.Topic) != nil)
		if m.beginRemoving(id) {
			gone = append(gone, id)
		}
	}
	m.forEachParallel(kept, func(id kafka.TopicPartition) {
		_, configured := w.configs[id.Topic]
		_, resized := w.resized[id]
		m.settle(w.image, id, configured || resized)
	})
	if w.live && m.replicates {
		m.review(true)
	}
	if len(gone) > 0 { // do not wait for the removal of the files
		m.done.Go(func() { m.forEachParallel(gone, m.remove) })
	}
}

// forEachParallel runs f for all IDs, up to concurrency at a time, and waits until all calls have
// returned.
func (m *Manager) forEachParallel(ids []kafka.TopicPartition, f func(kafka.TopicPartition)) {
	var next atomic.Int64
	var workers sync.WaitGroup
	for range min(concurrency, len(ids)) {
		workers.Go(func() {
			for i := next.Add(1) - 1; int(i) < len(ids); i = next.Add(1) - 1 {
				f(ids[i])
				runtime.Gosched() // otherwise each step of a heartbeat waits for all workers' time slices
			}
		})
	}
	workers.Wait()
}

// settle applies the image to a partition. Concurrent calls are for different partitions.
func (m *Manager) settle(image *metadata.Image, id kafka.TopicPartition, reconfigure bool) {
	p := m.find(id)
	topic, meta := image.TopicByID(id.Topic), image.Partition(id)
	var err error
	if p == nil && m.isRemoving(id) {
		m.retryLater(id) // recreate it after its old files are removed
		return
	}
	c := m.resolve(image, topic, meta)
	if p == nil {
		p, err = m.create(id, topic.Name, c)
	} else if reconfigure || c.Sync != p.Config().Sync { // see maySyncInBackground
		m.store.reconfigure(id, c)
		p.reconfigure(c)
	}
	if err == nil {
		p.setSource(m.sourceOf(image, topic))
		p.setBarred(m.o.Barred, image, topic)
		err = p.apply(m.ctx, meta)
	}
	if errors.Is(err, errReadingProducers) || m.ctx.Err() != nil {
		return
	}
	m.noteApplied(id, p, err)
	if err != nil {
		m.node.logRetry(slog.LevelError, "cannot apply the metadata to a partition; retrying", id, err)
		m.retryLater(id)
	}
}

func (m *Manager) create(id kafka.TopicPartition, topic string, c config.Topic) (*Partition, error) {
	d, err := m.store.create(id, c)
	if err != nil {
		return nil, err
	}
	p := newPartition(id, topic, d, c, m.node)
	m.partitions.Lock()
	m.partitions.byID[id], m.partitions.list = p, nil
	m.partitions.Unlock()
	return p, nil
}

// forget stops serving a partition that is no longer assigned to this node.
func (m *Manager) forget(id kafka.TopicPartition, moved bool) {
	m.partitions.Lock()
	p := m.partitions.byID[id]
	delete(m.partitions.byID, id)
	m.partitions.list = nil
	m.partitions.Unlock()
	m.node.failures.remove(id)
	switch {
	case p == nil:
	case moved:
		p.leave(kafka.ErrNotLeaderOrFollower)
		inSync := p.lastInSync()
		m.mu.Lock()
		m.mu.lastInSync[id] = inSync
		m.mu.Unlock()
	default:
		p.leave(kafka.ErrUnknownTopicOrPartition.With("topic %s was deleted", p.topic))
	}
}

// remove deletes the files of a partition that the manager no longer has. If the node stops first,
// the next start deletes them.
func (m *Manager) remove(id kafka.TopicPartition) {
	defer m.endRemoving(id)
	err := m.guardRemoval(id)
	if err == nil {
		err = m.store.remove(m.ctx, id)
	}
	if err == nil {
		m.mu.Lock()
		delete(m.mu.lastInSync, id)
		m.mu.Unlock()
	} else if m.ctx.Err() == nil {
		m.node.logRetry(slog.LevelError, "cannot remove the files of a partition; retrying", id, err)
		m.retryLater(id)
	}
}

// beginRemoving returns false if the removal is already running.
func (m *Manager) beginRemoving(id kafka.TopicPartition) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, under := m.mu.removing[id]
	m.mu.removing[id] = struct{}{}
	return !under
}

func (m *Manager) isRemoving(id kafka.TopicPartition) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, under := m.mu.removing[id]
	return under
}

func (m *Manager) endRemoving(id kafka.TopicPartition) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.mu.removing, id)
}

// sweep deletes partitions whose topic was deleted, or that moved to other brokers, while this node
// was down. The image may be old after a start, so sweep waits for a barrier first. It lists the
// partitions before the barrier, because partitions created afterwards may be missing from the
// image.
func (m *Manager) sweep() {
	listed := m.store.partitions()
	if err := m.o.Metadata.Barrier(m.ctx); err != nil {
		if m.ctx.Err() == nil {
			m.log.Warn("cannot check for partitions of deleted topics; their files remain until the next start", "error", err)
		}
		return
	}
	image := m.o.Metadata.Image()
	for _, id := range listed {
		if m.ctx.Err() != nil {
			return
		}
		if image.TopicByID(id.Topic) != nil {
			if p := image.Partition(id); p != nil && !slices.Contains(p.Replicas, m.o.Broker) {
				m.log.Info("deleting a replica that moved to other brokers while this node was down", "partition", id)
				m.retryLater(id) // leave the removal to the loop: the replica may move back meanwhile
			}
			continue
		}
		if m.keepsUnknown(image, id) {
			continue
		}
		m.log.Info("deleting a partition of a topic that was deleted while this node was down", "partition", id)
		if err := m.store.remove(m.ctx, id); err != nil {
			m.log.Error("cannot delete a partition of a deleted topic; the next start retries", "partition", id, "error", err)
		}
	}
}

func (m *Manager) retryLater(id kafka.TopicPartition) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.closed {
		return
	}
	m.mu.retry = append(m.mu.retry, id)
	if m.mu.timer == nil {
		m.mu.timer = m.o.Clock.AfterFunc(retryDelay, func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.mu.timer = nil
			m.kickLocked()
		})
	}
}

// applyAgain applies the metadata to a partition again, at once or after a pause.
func (m *Manager) applyAgain(id kafka.TopicPartition, now bool) {
	if !now {
		m.retryLater(id)
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.retry = append(m.mu.retry, id)
	if m.mu.timer == nil {
		m.kickLocked()
	}
}

// takeRetries returns the partitions to retry, once the retry delay has passed.
func (m *Manager) takeRetries() []kafka.TopicPartition {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.timer != nil {
		return nil
	}
	ids := m.mu.retry
	m.mu.retry = nil
	return ids
}

func (m *Manager) reloadConfig(image *metadata.Image) {
	all := image.Config(metadata.Resource{Type: metadata.BrokerResource})
	own := image.Config(metadata.BrokerConfig(m.o.Broker))
	c, err := m.o.Config.WithDynamic(all, own)
	if err != nil {
		m.log.Error("invalid keys in the dynamic broker configuration; deletion and compaction are suspended for all topics on this node", "error", err)
	} else if unknown := config.UnknownBrokerKeys(all, own); len(unknown) > 0 {
		m.log.Error("unknown keys in the dynamic broker configuration; deletion and compaction are suspended for all topics on this node",
			"keys", unknown)
	}
	m.config = c
	m.auditNow(image, own[config.AuditKey])
}

// resolve returns the configuration of a partition. min.insync.replicas comes from the metadata.
// This node's own value can be higher only while they lack it (see compat.SharedMinInsync), and a
// leader may safely require more replicas than the controller assumes.
func (m *Manager) resolve(image *metadata.Image, t *metadata.Topic, p *metadata.Partition) config.Topic {
	c, err := m.config.ResolveTopic(t.Config)
	if err != nil {
		if last, ok := m.reported.Swap(t.ID, t.ConfigOffset); !ok || last != t.ConfigOffset { // log once per configuration, not once per partition
			m.log.Error("invalid or unknown keys in a topic's configuration; "+
				"its deletion and compaction are suspended on this node", "topic", t.Name, "error", err)
		}
	}
	if c.Dedup.Used = t.Deduplicated; c.Dedup.Used {
		m.node.windows.used.Store(true)
	}
	c.Copied, c.Undoable = image.Copies(t), image.Keep() > 0 && image.Uploads(t)
	c.MinInsyncReplicas = max(c.MinInsyncReplicas, int32(image.MinInsyncReplicas(t, len(p.Settled(p.Replicas)))))
	if c.Sync == config.SyncBackground && !m.maySyncInBackground(image, t, p) {
		c.Sync = config.SyncCommit
	}
	for i, key := range config.LimitKeys {
		c.LimitSources[i] = m.sourceOfLimit(image, t, key)
	}
	return c
}

func (m *Manager) sourceOfLimit(image *metadata.Image, t *metadata.Topic, key string) config.Source {
	switch {
	case t.Config[key] != "":
		return config.FromTopic
	case image.Config(metadata.BrokerConfig(m.o.Broker))["log."+key] != "":
		return config.FromBroker
	case image.Config(metadata.Resource{Type: metadata.BrokerResource})["log."+key] != "":
		return config.FromAllBrokers
	}
	return config.FromStart
}

// maySyncInBackground reports whether sync=background applies to this node's replica.
func (m *Manager) maySyncInBackground(image *metadata.Image, t *metadata.Topic, p *metadata.Partition) bool {
	switch {
	case !slices.Contains(p.ISR, m.o.Broker), m.sourceOf(image, t) != nil:
		// The replica copies old records, and a power loss may take only those of the last seconds.
		return false
	case t.Internal, metadata.ClaimsSchemas(t.Config): // they do not inherit log.sync=background
		return t.Config["sync"] != ""
	}
	return true
}
