package broker

import (
	"fmt"
	"math"

	"chronik/internal/base/config"
	"chronik/internal/base/memory"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/kafka/listener"
)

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
	filesOfNode = 96 // for write-ahead logs, synced directories, small files and listeners
	filesMin    = 128
	peersMax    = 512
	httpMax     = 256
	schemasMax  = 4096
	filesToGrow = 16 << 10 // requested in addition, because max.connections can be raised at run time
)

// openFilesWanted returns the limit that a configuration needs.
func openFilesWanted(c *config.Config) int {
	return int(min(int64(c.OpenFilesMax)+int64(c.MaxConnections)+filesOfNode+2*peersMax+httpMax+filesToGrow, math.MaxInt32))
}

// shareFiles divides a limit of open files. Segments get files.open.max. If that would leave too
// few for clients, their share shrinks, down to half of what remains after the node's own needs.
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
	f.store = min(c.OpenFilesMax, max(left/2, left-c.MaxConnections))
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
	if b.files.clients < b.cfg.MaxConnections || b.files.store < b.cfg.OpenFilesMax {
		b.log.Warn("limit of open files is too low for the configuration; raise it (ulimit -n, or LimitNOFILE= in a systemd unit)",
			"limit", limit, "files.open.max", b.cfg.OpenFilesMax, "files", b.files.store,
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

// connectionLimits returns the current limits, which clients can change.
func (b *Broker) connectionLimits() listener.ConnectionLimits {
	c := b.live.Load()
	return listener.ConnectionLimits{
		Total: c.MaxConnections, PerIP: c.MaxConnectionsPerIP,
		Overrides: c.ConnectionsPerIP, Files: b.files.clients, Rate: c.ConnectionRateMax,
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
