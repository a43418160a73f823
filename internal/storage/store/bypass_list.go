package store

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// The file "bypass" (format-node.md) lists the logs whose appends may bypass the
// WAL. A log is durably listed before the first such append, and until all of them are synced. So
// after a crash, the file tells recovery which logs continue beyond the WAL, and tells the
// controller which replicas may have lost records, whatever their topics' settings are by then.
//
// An entry is for one generation of a log. Suppose that a follower truncates its offsets 100 to
// 199, and loses power. The batches may be back in the file, and look like new ones. So the next
// generation is listed only after the truncated files are synced.

// listPause is the least time between two updates of the file, so that partitions share them.
const listPause = 50 * time.Millisecond

// generations is the content of the file.
type generations map[kafka.TopicPartition]uint64

const bypassEntrySize = 16 + 4 + 8

var bypassFormat = vfs.Format{Magic: "CHRNBYPS", Version: 1, HeaderSize: 8 + 2, Order: binary.LittleEndian}

func (g generations) sorted() []kafka.TopicPartition {
	return slices.SortedFunc(maps.Keys(g), kafka.TopicPartition.Compare)
}

func (g generations) encode() []byte {
	b := bypassFormat.Begin(len(g) * bypassEntrySize)
	for _, id := range g.sorted() {
		b = append(b, id.Topic[:]...)
		b = binary.LittleEndian.AppendUint32(b, uint32(id.Partition))
		b = binary.LittleEndian.AppendUint64(b, g[id])
	}
	return bypassFormat.Seal(b)
}

func decodeBypass(b []byte) (generations, error) {
	c, err := bypassFormat.Open(b)
	if err != nil {
		return nil, err
	}
	g := generations{}
	for c.Len() >= bypassEntrySize {
		id := c.TopicPartition()
		g[id] = c.Uint64()
	}
	return g, c.Done()
}

// readBypass returns no entries if the file does not exist.
func readBypass(fsys vfs.FS, dir string) (generations, error) {
	g, err := readSmall(fsys, dir, bypassName, decodeBypass)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return g, err
}

// bypassList is the state behind the file.
type bypassList struct {
	changed chan struct{} // wakes bypassLoop
	written generations   // the file's content; owned by bypassLoop while that runs
	unsure  bool          // the file is damaged or a write has failed, so it may differ from written

	mu struct {
		sync.Mutex
		partitions map[kafka.TopicPartition]*Partition // those that are listed, or want to be
		lazy       map[kafka.TopicPartition]*Partition // likewise with sync=interval; see interval_list.go
		inherited  generations                         // entries of crashed processes, until ForgetUnsynced
	}
}

func (s *Store) openBypass() error {
	found, err := readBypass(s.o.FS, s.o.Dir)
	b := &s.bypass
	if b.unsure = errors.Is(err, errDamaged); b.unsure { // see findUnlogged
		s.o.Logger.Error("the file bypass is damaged, so all partitions count as unsynced. Check the disk")
	} else if err != nil {
		return err
	}
	b.changed = make(chan struct{}, 1)
	b.written = found
	b.mu.inherited = found
	b.mu.partitions = map[kafka.TopicPartition]*Partition{}
	b.mu.lazy = map[kafka.TopicPartition]*Partition{}
	return nil
}

// members returns the partitions that are listed or want to be, sorted.
func (b *bypassList) members() []*Partition {
	b.mu.Lock()
	list := slices.Collect(maps.Values(b.mu.partitions))
	b.mu.Unlock()
	slices.SortFunc(list, func(x, y *Partition) int { return x.id.Compare(y.id) })
	return list
}

// inherited returns a copy of the entries that crashed processes have left.
func (b *bypassList) inherited() generations {
	b.mu.Lock()
	defer b.mu.Unlock()
	g := generations{}
	maps.Copy(g, b.mu.inherited)
	return g
}

// Unsynced returns the topics of which a crash may have taken records that were acknowledged before
// their fsync. They are remembered, also across clean restarts, until ForgetUnsynced.
func (s *Store) Unsynced() []kafka.TopicID {
	var topics []kafka.TopicID
	for _, id := range s.bypass.inherited().sorted() {
		topics = append(topics, id.Topic)
	}
	return slices.Compact(topics)
}

// ForgetUnsynced is called once the controller has acted on the result of Unsynced. A log whose end
// is unknown stays listed for the start that finds it.
func (s *Store) ForgetUnsynced() {
	left := s.bypass.inherited()
	maps.DeleteFunc(left, func(id kafka.TopicPartition, _ uint64) bool {
		p := s.Partition(id)
		return p == nil || p.EndUnknown() == nil
	})
	s.bypass.mu.Lock()
	s.bypass.mu.inherited = left
	s.bypass.mu.Unlock()
	chans.Signal(s.bypass.changed)
}

// reviewBypass is called when a partition may have to leave the list.
func (p *Partition) reviewBypass() {
	if b := p.bypass.Load(); b != nil && b.wanted.Load() != 0 || p.lazy.Load() {
		chans.Signal(p.s.bypass.changed)
	}
}

// bypassLoop keeps the file up to date. No append waits for it.
func (s *Store) bypassLoop() {
	ctx, cancel := context.WithCancel(context.Background())
	s.background.Go(func() {
		<-s.stop
		cancel()
	})
	for ctx.Err() == nil {
		select {
		case <-s.bypass.changed:
		case <-s.stop:
			return
		}
		switch err := s.updateBypass(ctx); {
		case err == nil:
			s.pause(listPause)
		case errors.Is(err, context.Canceled):
		case vfs.Temporary(err), errors.Is(err, ErrAppendFailed): // the latter is how syncLog reports a full disk
			s.pause(spaceRetry)
			chans.Signal(s.bypass.changed)
		default:
			s.fail(fmt.Errorf("list the partitions that acknowledge before the fsync: %w", err))
			return
		}
	}
}

// updateBypass lists the partitions that want to bypass the WAL, and removes the others.
func (s *Store) updateBypass(ctx context.Context) error {
	next := s.bypass.inherited()
	var entering, leaving []*Partition
	for _, p := range s.bypass.members() {
		if p.deleting.Load() || !p.syncsInBackground() {
			leaving = append(leaving, p)
			continue
		}
		next[p.id] = p.bypass.Load().wanted.Load()
		if next[p.id] != p.bypass.Load().listed.Load() {
			entering = append(entering, p)
		}
	}
	lazy := s.bypass.addLazy(next)
	if err := inParallel(leaving, (*Partition).leaveBypass); err != nil {
		return err
	}
	if err := vfs.SyncAll(entering, nil, (*Partition).syncRemovals); err != nil {
		return err
	}
	// Recovery must find the state of the leaving logs, and the creation of the entering ones. It
	// also needs a record of this process in the WAL, or it would take a crash for a clean stop.
	if err := s.wal.WaitDurable(ctx, s.wal.Next()-1); err != nil {
		return err
	}
	if err := s.writeBypass(next); err != nil {
		return err
	}
	for _, p := range entering {
		p.bypass.Load().listed.Store(next[p.id])
	}
	for _, p := range lazy {
		p.lazyListed.Store(true)
	}
	return nil
}

// syncRemovals makes sure that no truncated bytes or deleted segments return after a power loss.
func (p *Partition) syncRemovals() error { return p.unlessDeleted(p.log.Load().SyncRemovals()) }

// leaveBypass returns a partition to the WAL, even if it gets no further append.
func (p *Partition) leaveBypass() error {
	p.lockAppend()
	defer p.unlockAppend()
	if !p.deleting.Load() {
		if err := p.rejoinWAL(p.log.Load()); err != nil {
			return err
		}
	}
	p.bypass.Load().listed.Store(0)
	p.bypass.Load().wanted.Store(0)
	b := &p.s.bypass
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.partitions[p.id] == p { // otherwise the partition was created again
		delete(b.mu.partitions, p.id)
	}
	return nil
}

// writeBypass durably replaces the file, or removes it if there are no entries.
func (s *Store) writeBypass(g generations) (err error) {
	b := &s.bypass
	if maps.Equal(g, b.written) && !b.unsure {
		return nil
	}
	name := path.Join(s.o.Dir, bypassName)
	if len(g) > 0 {
		err = vfs.ReplaceFile(s.o.FS, name, g.encode())
	} else if err = s.o.FS.Remove(name); err == nil || errors.Is(err, fs.ErrNotExist) {
		err = s.o.FS.SyncDir(s.o.Dir)
	}
	b.written = g
	b.unsure = err != nil
	return err
}
