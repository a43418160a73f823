package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"runtime"
	"slices"
	"syscall"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/space"
	"chronik/internal/storage/wal"
)

// Open opens or creates a data directory, and recovers from an unclean end of the last process. It
// returns vfs.ErrLocked if another process uses the directory, and a *wal.CorruptionError or
// *log.Corruption for damage that a crash cannot explain. The background work begins with Run.
func Open(ctx context.Context, o Options) (*Store, error) {
	o.setDefaults()
	s := &Store{
		o: o, creating: make(chan struct{}, 1), syncSlot: make(chan struct{}, 1),
		syncWanted: make(chan struct{}, 1), stop: make(chan struct{}),
		cacheDrops: make(chan *Partition, cacheQueue),
	}
	least := func() int64 { return o.Live.Load().FreeSpaceReserveBytes }
	freeing := func() int64 { return s.files.Freeing() }
	s.space = space.New(space.Options{
		FS: o.FS, Dir: o.Dir, Least: least, Freeing: freeing, Promised: s.carried.Load, Logger: o.Logger,
	})
	s.reclaim = s.newReclaim()
	s.keptAdded = make(chan struct{}, 1)
	s.erasure.hurry = make(chan struct{}, 1)
	s.scrub.wake = make(chan struct{}, 1)
	s.producers.init(o.Config.Memory)
	s.writeBack.init(o.WriteBackBytes)
	s.mu.partitions = map[kafka.TopicPartition]*Partition{}
	if err := s.open(ctx); err != nil {
		if s.wal != nil {
			_ = s.wal.Close()
		}
		s.release()
		return nil, err
	}
	return s, nil
}

// Run writes checkpoints, applies retention, compacts, scrubs and watches the free space, until ctx
// ends or the store is closed. A store without Run accepts appends until its WAL is full. An error
// that the store cannot survive goes to Options.Fatal at once, and Close returns it.
func (s *Store) Run(ctx context.Context) {
	s.mu.Lock()
	if !s.mu.closed {
		s.running.Store(true)
		for _, loop := range []func(){s.spaceLoop, s.syncLoop, s.cacheLoop, s.retentionLoop, s.evictLoop, s.scrubLoop} {
			s.background.Go(loop)
		}
		for range max(1, runtime.GOMAXPROCS(0)/writeBackProcessors) {
			s.background.Go(func() { s.writeBackLoop(s.writeBack.wake) })
		}
		for range directLoops {
			s.background.Go(func() { s.writeBackLoop(s.writeBack.join) })
		}
		s.background.Go(s.vanishedLoop)
		s.background.Go(s.reclaim.Relief.Run)
		s.background.Go(s.keptLoop)
		s.background.Go(s.eraseLoop)
		s.background.Go(s.reclaim.Eraser.Run)
		s.background.Go(s.bypassLoop)
		s.background.Go(s.backgroundSyncLoop)
		if s.separate {
			s.background.Go(s.markLoop)
		}
		if s.o.Config.CleanerEnabled {
			s.background.Go(s.reclaim.Compactor.Run)
		}
	}
	s.mu.Unlock()
	select {
	case <-ctx.Done():
	case <-s.stop:
	}
	s.stopBackground()
}

// stopBackground drains the WAL and then ends the goroutines of Run. Run and Close both call it.
func (s *Store) stopBackground() {
	if !s.draining.Swap(true) {
		s.drain()
		close(s.stop)
	}
	<-s.stop
	s.background.Wait()
	s.running.Store(false)
}

func (s *Store) open(ctx context.Context) (err error) {
	fsys, dir := s.o.FS, s.o.Dir
	if s.layout, err = newLayout(fsys, dir, s.o.Config.WALDir); err != nil {
		return err
	}
	if err := s.checkMissingData(); err != nil {
		return err
	}
	if err := makeDirs(fsys, dir); err != nil {
		return fmt.Errorf("make data directory: %w", err)
	}
	lock, err := fsys.Lock(path.Join(dir, lockName))
	if errors.Is(err, vfs.ErrLocked) {
		return s.errorf("in use by another chronik process: %w", err)
	}
	if err != nil {
		return fmt.Errorf("lock data directory: %w", err)
	}
	s.lock = lock
	for _, name := range []string{IdentityName, checkpointName} { // remove temporary files that earlier releases may have left
		_ = fsys.Remove(path.Join(dir, name+".new"))
	}
	if s.identity, err = s.openIdentity(); err != nil {
		return err
	}
	c, err := s.openCheckpoint()
	if err != nil {
		return err
	}
	if err := s.openBypass(); err != nil {
		return err
	}
	s.boot = fsys.Boot()
	s.files = log.NewFiles(fsys, s.o.OpenFiles, s.fail)
	s.files.Memory = s.o.Config.Memory
	s.files.SparesCache, s.files.DirectMin = s.sparesCache, s.o.WriteBackBytes
	if err := s.placeWAL(c); err != nil {
		return err
	}
	s.unclean = !s.wal.Clean() && s.wal.Next() > 1
	s.end.note(c, s.unclean, s.identity)
	s.erasure.wanted.Store(s.unclean)
	if !s.end.crashed {
		s.cleanStart = s.wal.Next()
	}
	if err := s.recoverRetrying(ctx, c); err != nil {
		return err
	}
	if err := s.removeUnlogged(); err != nil {
		return err
	}
	return s.checkDirectories()
}

// checkMissingData refuses a WAL directory that has an owner before a missing data directory is
// created. Otherwise, an operator who moves the real one back would move it into the new one.
func (s *Store) checkMissingData() error {
	if s.o.Config.WALDir == "" {
		return nil
	}
	if _, err := s.o.FS.Stat(s.o.Dir); !errors.Is(err, fs.ErrNotExist) {
		return nil // makeDirs reports other errors
	}
	if owner, err := s.layout.owner(s.layout.wanted); owner == nil {
		return err
	}
	return s.claimTarget(Identity{NodeID: s.o.NodeID})
}

// makeDirs creates the directories. Until the identity is written, directories that already exist
// may not be durable either.
func makeDirs(fsys vfs.FS, dir string) error {
	if _, err := fsys.Stat(path.Join(dir, IdentityName)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := fsys.MkdirAll(path.Join(dir, partitionsDir)); err != nil {
		return err
	}
	if err := fsys.SyncDir(dir); err != nil {
		return err
	}
	return syncParents(fsys, dir)
}

// syncParents makes the path of a new directory durable.
func syncParents(fsys vfs.FS, dir string) error {
	for d := dir; d != path.Dir(d); d = path.Dir(d) {
		if err := fsys.SyncDir(path.Dir(d)); err != nil && !unsyncable(err) {
			return err
		}
	}
	return nil
}

// unsyncable reports whether a parent directory cannot be synced at all, as opposed to a failed
// sync: the directory is unreadable, or its file system is read-only or has no fsync, like squashfs
// and autofs. Such a directory cannot have unwritten entries.
func unsyncable(err error) bool {
	return vfs.IsAny(err, fs.ErrPermission, syscall.EINVAL, syscall.EROFS, syscall.ENOTSUP, syscall.ENOSYS)
}

func (s *Store) openWAL(dir string, c *checkpoint) error {
	files, err := s.walFilesMax(dir)
	if err != nil {
		return err
	}
	cfg := s.o.Config
	s.walBytes = int64(files) * cfg.WALFileBytes
	o := wal.Options{
		FS: s.o.FS, Dir: dir, FileSize: cfg.WALFileBytes,
		FilesMax: files, ReferenceBytes: cfg.WALReferenceMinBytes,
		From: c.from, Clock: s.o.Clock, Logger: s.o.Logger, Fatal: s.fail, OnFull: s.onWALFull,
		LazyDelay: cfg.SyncInterval, ReferenceSyncs: cfg.WALReferenceSyncs, Remove: s.files.Remove,
		Empty: noOperation.encode(nil), SparesCache: s.o.SparesCache,
		Starved: func() bool { return s.syncDeferred.Load() && s.space.Room(space.Commits) <= 0 },
	}
	if cfg.Memory.Small() && o.SparesCache == nil { // too few chunks could stand in for the page cache
		o.SparesCache = func() bool { return false }
	}
	s.walSpace = s.space
	if c.clean {
		o.Clean = c.from
		o.OnSynced = s.revokeClean
	}
	if s.separate {
		o.FS = s.o.WALFS
		o.Remove = s.o.WALFS.Remove
		o.OwnDisk = true
		o.OnSynced = s.marks.advance
		s.walSpace = space.New(space.Options{FS: s.o.WALFS, Dir: dir, Logger: s.o.Logger})
	}
	o.Space = s.walSpace
	s.wal, err = wal.Open(o)
	if !errors.As(err, new(*wal.CorruptionError)) {
		return err
	}
	if s.identity.wal.dir != "" {
		return fmt.Errorf("the WAL directory %s is damaged, or older or newer than the data directory: %w. %s", dir, err, s.layout.ifLost())
	}
	return fmt.Errorf("%w. %s", err, s.layout.ifLost())
}

// onWALFull requests a checkpoint, which lets the WAL reuse files.
func (s *Store) onWALFull() {
	s.walFull.Store(true)
	s.wantSync()
}

// Close syncs everything and closes the store, so that the next Open has nothing to replay. Appends
// must have ended. After a failure it only releases the files and returns the error.
func (s *Store) Close() error {
	s.mu.Lock()
	if s.mu.closed {
		s.mu.Unlock()
		return nil
	}
	s.mu.closed = true
	s.mu.Unlock()
	s.stopBackground() // first, so that no file is closed while Run still uses it
	s.drain()          // appends after Run may have filled the WAL
	s.closing.Store(true)
	s.eraseBeforeStop()
	err := s.shutdown()
	if failed := s.failed(); failed != nil {
		err = failed
	}
	s.release()
	return err
}

// drain waits until the WAL is durable, while checkpoints can still make room in it. It does not
// wait for space on the disk.
func (s *Store) drain() { s.drainTo(func() wal.LSN { return s.wal.Next() - 1 }) }

// drainTo is like drain, for the records up to the one that last returns.
func (s *Store) drainTo(last func() wal.LSN) {
	for s.wal.Waits() == nil && !s.syncDeferred.Load() {
		ctx, cancel := context.WithTimeout(context.Background(), drainStep)
		err := s.wal.WaitDurable(ctx, last())
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			return
		}
		if !s.running.Load() && s.walFull.Load() {
			if err := s.syncOnce(); err != nil {
				s.survives(err)
				return
			}
		}
	}
}

// shutdown writes a clean checkpoint, if everything was synced.
func (s *Store) shutdown() error {
	s.syncSlot <- struct{}{}
	defer func() { <-s.syncSlot }()
	if s.failed() != nil {
		return errors.Join(s.wal.Close(), s.closeLogs())
	}
	from, err := s.syncLogs(0)
	if err == nil && len(s.pendingPartitions()) > 0 { // the next start must replay the WAL
		return errors.Join(s.writeCheckpoint(from), s.wal.Close(), s.closeLogs())
	}
	if err != nil && s.wal.Durable() < s.wal.Next() {
		s.wal.Abort(err) // the WAL may be full, and no checkpoint will make room
	}
	c := s.end.checkpoint()
	c.carries = s.carriesPending()
	for _, p := range s.Partitions() {
		p.checkpointInto(&c, s.wal.Next())
	}
	if e := s.wal.Close(); err == nil {
		err = e
	}
	if e := s.closeLogs(); err == nil {
		err = e
	}
	if err != nil {
		return err
	}
	c.from = s.wal.Next()
	if err := c.write(s.o.FS, s.o.Dir); err != nil {
		return err
	}
	if err := s.writeBypass(s.bypass.inherited()); err != nil || !s.separate {
		return err
	}
	return unlessFull(s.marks.restamp(s.o.Clock.Now(), c.from, true))
}

func (s *Store) closeLogs() error {
	var errs []error
	for _, p := range s.Partitions() {
		p.opening.Take()
		if l := p.log.Load(); l != nil {
			errs = append(errs, l.Close())
		}
		p.opening.Free()
	}
	return errors.Join(errs...)
}

// release releases the resources of Open, the lock last.
func (s *Store) release() {
	if s.files != nil {
		_ = s.files.Close()
	}
	for _, c := range s.held {
		_ = c.Close()
	}
	if s.lock != nil {
		_ = s.lock.Close()
	}
}

var _ wal.Reference = (*log.SegmentFile)(nil)

// A missing file is damage if other files prove that it existed: recreating it would hide
// acknowledged records.

// missing returns an error that names a missing file and the proof that it existed.
func missing(name, proof string) error {
	return fmt.Errorf("%s is missing, but %s exists. %s", name, proof, fromBackup)
}

// anyOf returns the first of the named files and directories that exists in dir; directories count
// only if they have a WAL file or a partition. It returns "" if there is none.
func anyOf(fsys vfs.FS, dir string, names ...string) (string, error) {
	for _, name := range names {
		name = path.Join(dir, name)
		info, err := fsys.Stat(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return "", err
		}
		if !info.Dir {
			return name, nil
		}
		in, err := fsys.ReadDir(name)
		if err != nil {
			return "", err
		}
		if i := slices.IndexFunc(in, func(n string) bool { return wal.IsName(n) || isPartitionDir(n) }); i >= 0 {
			return path.Join(name, in[i]), nil
		}
	}
	return "", nil
}

// openCheckpoint reads the checkpoint. A new directory gets a checkpoint before its WAL is created,
// so that a missing checkpoint always means damage.
func (s *Store) openCheckpoint() (*checkpoint, error) {
	// The last process may have been killed between renaming the checkpoint and syncing the
	// directory. Sync now: otherwise the WAL could reuse files on the strength of a checkpoint that
	// a power loss then reverts.
	if err := s.o.FS.SyncDir(s.o.Dir); err != nil {
		return nil, fmt.Errorf("sync data directory: %w", err)
	}
	c, err := readCheckpoint(s.o.FS, s.o.Dir)
	if !errors.Is(err, fs.ErrNotExist) {
		return c, err
	}
	name := path.Join(s.o.Dir, checkpointName)
	if s.identity.ClusterID != "" {
		return nil, missing(name, path.Join(s.o.Dir, IdentityName)+", which names a cluster,")
	}
	found, err := anyOf(s.o.FS, s.o.Dir, walDir, partitionsDir)
	if err != nil {
		return nil, err
	}
	if found != "" {
		return nil, missing(name, found)
	}
	c = &checkpoint{from: 1}
	return c, c.write(s.o.FS, s.o.Dir)
}

// checkWAL rejects an empty WAL if partitions have files: a leader logs its epoch before the first
// record.
func (s *Store) checkWAL(dir string) error {
	if s.wal.Next() > 1 || s.identity.ClusterID == "" {
		return nil
	}
	in, err := wal.Inspect(s.o.FS, dir, 0, nil)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(in.Files, func(f wal.FileInfo) bool { return f.Number > 0 || f.Damaged }) {
		return nil
	}
	found, err := anyOf(s.o.FS, s.o.Dir, partitionsDir)
	if err != nil || found == "" {
		return err
	}
	return missing(dir, found)
}
