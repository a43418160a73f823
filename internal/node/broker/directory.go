package broker

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
	"strconv"
	"strings"

	"chronik/internal/base/budget"
	"chronik/internal/base/config"
	"chronik/internal/base/memory"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/kafka/listener"
	"chronik/internal/storage/store"
)

// Names in the data directory, in addition to the names of package store.
const (
	clockName       = "clock"
	pidName         = "chronik.pid"
	changesName     = "http.changes"      // marks a directory whose release knew this key; see httpChanges
	variablesName   = config.VariablesKey // marks a directory whose release read KAFKA_* variables; see PredatesVariables
	metadataDirName = "metadata"
	lockName        = "lock" // the lock file of package store
)

func (b *Broker) metadataDir() string { return path.Join(b.cfg.DataDir, metadataDirName) }
func (b *Broker) pidFile() string     { return path.Join(b.cfg.DataDir, pidName) }

// recallIdentity is store.Options.Recall. The metadata may have this node's ID with an earlier
// disk, so their mark must name the same directory.
func (b *Broker) recallIdentity() *store.Identity {
	known, err := controller.Inspect(b.deps.FS, b.metadataDir())
	if err != nil {
		return nil
	}
	self := known.Image.Broker(b.id)
	if self == nil || transport.RaftID(self.Directory) != known.Member {
		return nil
	}
	return &store.Identity{Directory: self.Directory, NodeID: b.cfg.NodeID, ClusterID: string(known.Image.Lineage())}
}

// checkMounted returns an error if the data directory would be created below the mount point of a
// disk that is not mounted: the node would start without its data.
func (b *Broker) checkMounted() error {
	_, err := b.deps.FS.Stat(path.Join(b.cfg.DataDir, store.IdentityName))
	b.newData = errors.Is(err, fs.ErrNotExist)
	point := ""
	if b.deps.Unmounted != nil {
		point = b.deps.Unmounted(b.cfg.DataDir)
	}
	if point == "" {
		return nil
	}
	if b.newData {
		return fmt.Errorf("no disk is mounted on %s, where /etc/fstab or a mount unit expects one, "+
			"and %s has no data: mount the disk and start again; "+
			"to create the data directory on the root file system instead, "+
			"remove the line from /etc/fstab, or disable the unit", point, b.cfg.DataDir)
	}
	b.log.Warn("no disk is mounted on a mount point where one is expected; using the data directory found below it",
		"mount point", point, "dir", b.cfg.DataDir)
	return nil
}

// NewData reports whether Start created the data directory or found it empty.
func (b *Broker) NewData() bool { return b.newData }

// PredatesVariables reports whether the data directory was created by a release that ignored
// KAFKA_* environment variables. Applying such variables now could change the node's ID or delete
// its records.
func PredatesVariables(fsys vfs.FS, dir string) bool {
	_, noMetadata := fsys.Stat(path.Join(dir, metadataDirName))
	_, noMark := fsys.Stat(path.Join(dir, variablesName))
	return noMetadata == nil && noMark != nil
}

// markNewData marks a new data directory as created by a release that has the key http.changes, and
// reads KAFKA_* variables. The marker files are written before the metadata. In the other order, a
// kill in between would leave a directory that looks like that of an older release.
func (b *Broker) markNewData() {
	if b.hasMetadataDir() {
		return
	}
	for _, key := range []string{changesName, variablesName} {
		if err := vfs.ReplaceFile(b.deps.FS, path.Join(b.cfg.DataDir, key), nil); err != nil {
			b.log.Warn("cannot mark the data directory as new; later starts use the default of older releases",
				"key", key, "error", err)
		}
	}
}

func (b *Broker) hasMetadataDir() bool {
	_, err := b.deps.FS.Stat(b.metadataDir())
	return !errors.Is(err, fs.ErrNotExist)
}

// RecordedProtection reports whether Start has recorded in the data directory which security
// settings are on (see package protection). Later starts must then keep these settings, even if
// this start failed.
func (b *Broker) RecordedProtection() bool { return b.recorded }

// writePid writes the process file, for scripts. A failure is only logged, so that a node can start
// on a full disk; a lock, not this file, protects the directory.
func (b *Broker) writePid() {
	b.removePid()
	// The length of the ID would show in the disk's throughput, and so in heartbeats. Two runs of a
	// simulation would then differ.
	f, err := b.untimedFS.Create(b.pidFile())
	if err == nil {
		_, err = f.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		b.log.Warn("process file not written", "file", b.pidFile(), "error", err)
	}
}

// readPid returns the ID in the process file, or "" if the file cannot be read.
func (b *Broker) readPid() string {
	text, err := vfs.ReadFile(b.deps.FS, b.pidFile())
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(text))
}

func (b *Broker) removePid() { _ = b.deps.FS.Remove(b.pidFile()) }

// lockedByOther reports whether another process holds the data directory's lock. The process file
// is no proof, since it survives a crash and is part of a copied directory. This check briefly
// takes the lock, which could make a concurrent start fail, so call it only if the process file
// exists.
func (b *Broker) lockedByOther() bool {
	lock, err := b.deps.FS.Lock(path.Join(b.cfg.DataDir, lockName))
	if err == nil {
		_ = lock.Close()
	}
	return errors.Is(err, vfs.ErrLocked)
}

// locked adds the ID of the process that holds the data directory to a locking error.
func (b *Broker) locked(err error) error {
	if !errors.Is(err, vfs.ErrLocked) {
		return err
	}
	who := "another process"
	if pid := b.readPid(); pid != "" {
		who = "process " + pid
	}
	return fmt.Errorf("the data directory %s is in use by %s: stop it, or choose another directory with --data (%w)", b.cfg.DataDir, who, err)
}

// openFiles divides the process's limit of open files, so that client connections never take
// descriptors that the node itself needs.
type openFiles struct {
	limit   int
	store   int // segments and indexes
	peers   int // connections from other nodes; this node opens about as many
	http    int
	schemas int // connections to the schema registry
	clients int
}

const (
	filesOfNode   = 96 // for write-ahead logs, synced directories, small files and listeners
	filesMin      = 128
	peersMax      = 512
	httpMax       = 256
	schemasMax    = 4096
	segmentsMin   = 4096     // the segments' claim unless files.open.max is set
	filesOfKernel = 1 << 20  // Linux's default for fs.nr_open; a request for more fails as a whole
	filesToGrow   = 16 << 10 // requested in addition, because max.connections can be raised at run time
)

// connectionBytes is the memory that a connection is counted as. An idle one takes a third of it.
const connectionBytes = 32 << 10

// connectionsByMemory returns the limit of connections that follows from the memory; 0 if
// max.connections is stated.
func connectionsByMemory(c *config.Config) int {
	if c.Stated("max.connections") {
		return 0
	}
	return int(budget.Share(c.Memory, connectionBytes))
}

// connectionsUseful returns how many connections the configuration allows.
func connectionsUseful(c *config.Config) int { return cmp.Or(connectionsByMemory(c), c.MaxConnections) }

// connectionsNeeded returns the connections that get file descriptors before segments do. The
// highest value of max.connections means no limit, not that the node expects so many.
func connectionsNeeded(c *config.Config) int {
	if c.MaxConnections == math.MaxInt32 {
		return min(10_000, connectionsUseful(c))
	}
	return c.MaxConnections
}

// segmentFiles returns how many files segments need, and how many they can use. An open file takes
// about 2 KiB, most of it in the kernel.
func segmentFiles(c *config.Config) (needed, useful int) {
	switch {
	case c.OpenFilesMax != math.MaxInt32:
		return c.OpenFilesMax, c.OpenFilesMax
	case c.Stated("files.open.max"): // no limit
		return segmentsMin, c.OpenFilesMax
	}
	return segmentsMin, max(segmentsMin, int(budget.Share(c.Memory, 64<<10)))
}

// openFilesWanted returns the limit of open files that a configuration needs.
func openFilesWanted(c *config.Config) int {
	const others = filesOfNode + 2*peersMax + httpMax + filesToGrow
	needed, useful := segmentFiles(c)
	least := int64(needed) + int64(connectionsNeeded(c)) + others
	fitting := int(budget.Share(c.Memory, connectionBytes)) // max.connections can be raised at run time
	most := int64(useful) + int64(max(connectionsUseful(c), fitting)) + others
	return int(min(max(least, min(most, filesOfKernel)), math.MaxInt32))
}

// shareFiles divides the limit of open files between the node, segments and clients. Segments get
// what they need. If that would leave too few for clients, the segments' share shrinks, down to
// half of what remains after the node's own needs. If the clients have enough, the share grows, up
// to that half: with more active partitions than open files, most appends cost an fsync.
func shareFiles(limit int, c *config.Config) (openFiles, error) {
	if limit < filesMin {
		return openFiles{}, fmt.Errorf("the limit of open files is %d, and a node needs at least %d: "+
			"raise it (ulimit -n, or LimitNOFILE= in a systemd unit)", limit, filesMin)
	}
	f := openFiles{limit: limit, peers: min(limit/16, peersMax), http: min(limit/16, httpMax)}
	left := limit - min(filesOfNode, limit*3/8) - 2*f.peers - f.http
	if c.Schemas != "" {
		f.schemas = min(limit/16, schemasMax)
		left -= f.schemas
	}
	needed, useful := segmentFiles(c)
	half, spare := left/2, left-connectionsNeeded(c)
	if c.MaxConnections != math.MaxInt32 { // leave room to raise it at run time
		useful = min(useful, spare-min(filesToGrow, c.MaxConnections))
	}
	f.store = max(min(needed, max(half, spare)), min(useful, half, spare))
	f.clients = left - f.store
	return f, nil
}

// shareOpenFiles raises the limit of the process as far as needed and permitted, and divides the
// limit.
func (b *Broker) shareOpenFiles() (err error) {
	limit := math.MaxInt32
	if b.deps.OpenFiles != nil {
		if limit, err = b.deps.OpenFiles(openFilesWanted(b.cfg)); err != nil {
			return err
		}
	}
	if b.files, err = shareFiles(limit, b.cfg); err != nil {
		return err
	}
	if needed, _ := segmentFiles(b.cfg); b.files.clients < connectionsNeeded(b.cfg) || b.files.store < needed {
		b.log.Warn("limit of open files is too low for the configuration; raise it (ulimit -n, or LimitNOFILE= in a systemd unit)",
			"limit", limit, "files.open.max", needed, "files", b.files.store,
			"max.connections", b.cfg.MaxConnections, "connections", b.files.clients)
	}
	return nil
}

// quotas returns the current client quotas; nil before the metadata are open.
func (b *Broker) quotas() *metadata.Quotas {
	if b.controller == nil {
		return nil
	}
	return b.controller.Image().Quotas()
}

// connectionLimits returns the current connection limits, which can be reconfigured at run time.
func (b *Broker) connectionLimits() listener.ConnectionLimits {
	c := b.live.Load()
	return listener.ConnectionLimits{
		Total: c.MaxConnections, PerIP: c.MaxConnectionsPerIP, Overrides: c.ConnectionsPerIP,
		Files: b.files.clients, Memory: connectionsByMemory(c), Rate: c.ConnectionRateMax,
	}
}

// socketBufferBytes returns the size of the kernel's buffers for a client connection; 0 lets them
// grow. The buffers count against a cgroup's memory limit, and can grow to megabytes for each
// blocked producer or slow consumer. The fixed size is close to Kafka's default.
func socketBufferBytes(limit memory.Limit) int {
	if limit.Small() && limit < memory.Plenty/2 {
		return 128 << 10
	}
	return 0
}
