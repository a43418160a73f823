package space

import (
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"sync/atomic"
	"syscall"
	"time"

	"chronik/internal/base/vfs"
)

// Rank is a writer's place in the order of who may use the last of a disk's space.
type Rank uint8

// The ranks, from the highest down.
const (
	// Metadata is the metadata, and the deletion of topics and records.
	Metadata Rank = iota
	// Compaction is the rewrite of a segment, by compaction or without its deleted records.
	Compaction
	// Commits is the state of groups and transactions, and transaction markers, on all replicas.
	Commits
	// InSync is a follower's copy of records that commits wait for. It ranks above Producers, so
	// that a follower can store what a leader with an equally full disk has accepted.
	InSync
	// Producers is new records.
	Producers
	// Deferred is what can wait: refills of replicas, kept records and search indexes.
	Deferred
	// Caches only saves time. It gives way before the disk is short of space.
	Caches
)

// sixteenths is the space that each rank leaves free, in sixteenths of disk.free.min.bytes.
var sixteenths = [...]int64{
	Metadata: 0, Compaction: 1, Commits: 4, InSync: 12, Producers: 16, Deferred: 16 * fullAt, Caches: 16 * (shortAt + 1),
}

// The states of a disk, by its free space in multiples of disk.free.min.bytes.
const (
	lowAt     = 8
	shortAt   = 4
	fullAt    = 2
	relaxedAt = 3 // a full disk stays so up to here

	// A disk is also low below 1/lowShare of its size, because large disks fill faster.
	lowShare = 10

	// shortChecks is the number of checks for which a disk stays short. The first files that a
	// deletion frees must not end the hurry for the others, which followers delete a little later.
	shortChecks = 30
	// refusedChecks is the number of checks for which a refusal counts. Producers retry sooner.
	refusedChecks = 3
	// stepBytes is how much Take grants before it asks the file system again.
	stepBytes = 16 << 20
)

// Options configure a Disk.
type Options struct {
	FS  vfs.FS
	Dir string // a directory on the disk, for the reserve files
	// Least returns the current disk.free.min.bytes. With nil or 0, all ranks may use all space.
	Least func() int64
	// Freeing returns the bytes of deleted files that are about to become free. It may be nil.
	Freeing func() int64
	// Promised returns the bytes that do not count as free, because a file will need them. It may
	// be nil.
	Promised func() int64
	Logger   *slog.Logger
}

// Disk is the free space of one file system. It is safe for concurrent use, except that only one
// goroutine may call Check and KeepReserve.
type Disk struct {
	o       Options
	free    atomic.Int64 // the last measurement, less what was taken since
	granted atomic.Int64 // bytes that may be taken before the next measurement
	lent    atomic.Int64 // the size of the temporary copies; see Loan
	low     atomic.Bool
	full    atomic.Bool
	short   atomic.Int32 // the checks for which the disk still counts as short
	refused atomic.Int32 // the checks for which a refusal of records still counts
	reserve reserve
}

// New returns the owner of a disk's space. It does not call the disk.
func New(o Options) *Disk {
	d := &Disk{o: o}
	d.free.Store(math.MaxInt64 / 2)
	return d
}

// Refusal is the error for a write that would take the space of higher ranks. It matches ENOSPC.
type Refusal struct {
	Dir   string
	Bytes int64 // that were asked for
	Free  int64
	Floor int64 // what the rank has to leave free
}

func (r *Refusal) Error() string {
	return fmt.Sprintf("no space left in %s for %d bytes: %d are free, of which %d are kept for more urgent writes", r.Dir, r.Bytes, r.Free, r.Floor)
}

func (r *Refusal) Unwrap() error { return &fs.PathError{Op: "write", Path: r.Dir, Err: syscall.ENOSPC} }

// Least returns disk.free.min.bytes, limited so that its multiples do not overflow.
func (d *Disk) Least() int64 {
	if d.o.Least == nil {
		return 0
	}
	return min(d.o.Least(), 1<<55)
}

// floor returns the bytes that a rank must leave free. A rewrite's temporary copy must not stop
// records, so their ranks may go lower by its size, down to half. That is still above Commits.
func (d *Disk) floor(r Rank) int64 {
	floor := d.Least() * sixteenths[r] / 16
	if r > Commits {
		floor -= min(d.lent.Load(), floor/2)
	}
	return floor
}

// Loan returns the function that reports the size of a copy whose original is about to be deleted,
// as in a rewrite, and 0 once one of the two is gone. The space counts as free, so that the node's
// own copy makes no disk short, full or tight.
func (d *Disk) Loan() func(bytes int64) {
	var last int64
	return func(bytes int64) {
		d.lent.Add(bytes - last)
		last = bytes
	}
}

// returning returns the space that comes back by itself.
func (d *Disk) returning() int64 {
	bytes := d.lent.Load() // first, because a loan ends when the replaced file is being freed
	if d.o.Freeing != nil {
		bytes += d.o.Freeing()
	}
	return bytes
}

// measureLasting returns the free space now, and what it will be once all has come back.
func (d *Disk) measureLasting() (free, lasting int64, err error) {
	before := d.returning()
	free, err = d.measure()
	return free, free + max(before, d.returning()), err
}

func (d *Disk) measure() (int64, error) {
	free, err := d.o.FS.Free(d.o.Dir)
	if d.o.Promised != nil {
		free = max(0, free-d.o.Promised())
	}
	if err == nil {
		d.free.Store(free)
		d.granted.Store(stepBytes)
	}
	return free, err
}

// Ask returns a *Refusal unless a rank may write n bytes now, or the error of the file system.
func (d *Disk) Ask(r Rank, n int64) error {
	free, err := d.measure()
	if floor := d.floor(r); err == nil && free-floor < n {
		return &Refusal{Dir: d.o.Dir, Bytes: n, Free: free, Floor: floor}
	}
	return err
}

// Take is like Ask, for bytes that are about to be written. It seldom calls the file system, which
// would be too slow for each append, but it never refuses without doing so.
func (d *Disk) Take(r Rank, n int64) error {
	if d.granted.Add(-n) >= 0 && d.free.Add(-n) >= d.floor(r) {
		return nil
	}
	if err := d.Ask(r, n); err != nil {
		if r <= Producers && vfs.NoSpace(err) && d.lastingRoom(r) < n {
			d.refused.Store(refusedChecks)
		}
		return err
	}
	d.Used(n)
	return nil
}

// Used accounts for bytes that were written without Take.
func (d *Disk) Used(n int64) {
	d.granted.Add(-n)
	d.free.Add(-n)
}

// Room returns how many bytes a rank may write, without calling the file system. It is negative if
// that much has to be freed first.
func (d *Disk) Room(r Rank) int64 { return d.free.Load() - d.floor(r) }

// lastingRoom is what Room will be once all space has come back.
func (d *Disk) lastingRoom(r Rank) int64 {
	return d.free.Load() + d.returning() - d.Least()*sixteenths[r]/16
}

// Low reports whether the disk has no room for records that have expired.
func (d *Disk) Low() bool { return d.low.Load() }

// Full reports whether the disk is nearly full, so that other brokers should lead.
func (d *Disk) Full() bool { return d.full.Load() }

// Tight reports whether records are refused, or about to be, even with the space that comes back by
// itself. A large batch may be refused early.
func (d *Disk) Tight() bool { return d.refused.Load() > 0 || d.lastingRoom(Producers) < d.Least()/4 }

// Exhausted reports whether the disk lives on its reserve. It does not call the file system.
func (d *Disk) Exhausted() bool { return d.free.Load() < d.Least()/reserveShare || d.Spent(Producers) }

// Short reports whether the disk is short of space, or was a moment ago. Deleted records should
// then return their space at once, even if that takes a rewrite.
func (d *Disk) Short() bool { return d.short.Load() > 0 }

// Lacks is like Short, for the last check alone.
func (d *Disk) Lacks() bool { return d.short.Load() == shortChecks }

// Shortfall measures how many bytes have to be freed until the disk is no longer short of space.
func (d *Disk) Shortfall() int64 {
	_, lasting, err := d.measureLasting()
	if err != nil {
		return 0
	}
	return shortAt*d.Least() - lasting
}

// WorthDeleting returns the least gain that justifies a loss of records, for a shortfall: enough
// for producers to write again, and not just for a moment.
// least is disk.free.min.bytes.
func WorthDeleting(shortfall, least int64) int64 {
	return max(shortfall-(shortAt-1)*least, 0) + shortfall/16
}

// CheckInterval is the time between two calls of [Disk.Check].
const CheckInterval = time.Second

// Check measures the free space, and updates the states. Call it at each CheckInterval.
func (d *Disk) Check() (free int64, err error) {
	free, lasting, err := d.measureLasting()
	if err != nil {
		return 0, err
	}
	least := d.Least()
	size, _ := d.o.FS.Capacity(d.o.Dir) // after an error, the other limit applies alone
	d.low.Store(lasting < max(lowAt*least, size/lowShare))
	if lasting < shortAt*least {
		d.short.Store(shortChecks)
	} else if d.Short() {
		d.short.Add(-1)
	}
	if d.refused.Load() > 0 {
		d.refused.Add(-1)
	}
	full := lasting < fullAt*least || (d.Full() && lasting < relaxedAt*least)
	switch was := d.full.Swap(full); {
	case full && !was:
		d.o.Logger.Error("the disk is nearly full; other brokers lead the partitions where possible", "dir", d.o.Dir, "free", free)
	case was && !full:
		d.o.Logger.Info("the disk has space again", "dir", d.o.Dir, "free", free)
	}
	return free, nil
}
