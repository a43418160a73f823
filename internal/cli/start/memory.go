package start

import (
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/memory"
)

// fitMemory returns the configuration for the memory limit of the process, and sets the limit of
// Go's runtime unless GOMEMLIMIT is set. root is the root of the file system.
func fitMemory(cfg *config.Config, root fs.FS, logger *slog.Logger) *config.Config {
	source := config.MemoryLimitKey
	if _, given := cfg.Given()[source]; !given {
		limit, file, err := memory.OfCgroup(root)
		if err != nil {
			logger.Warn("cannot read a memory limit of the cgroup; if the node has one, set "+config.MemoryLimitKey, "error", err)
		}
		cfg, source = cfg.WithMemoryLimit(limit), file
	}
	if cfg.Memory <= 0 {
		return cfg
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(max(cfg.Memory, memory.Least/2).Runtime()) // with less, the node would only collect garbage
	}
	logger.Info("memory limit", "bytes", int64(cfg.Memory), "source", source, "runtime", debug.SetMemoryLimit(-1),
		"requests", cfg.RequestsInFlightMaxBytes, "largest_request", cfg.RequestMaxBytes, "decoded", cfg.DecodedInFlightMaxBytes,
		"responses", cfg.ResponsesInFlightMaxBytes, "compaction", cfg.CleanerDedupeBytes)
	budgets := float64(max(cfg.RequestsInFlightMaxBytes, int64(cfg.RequestMaxBytes))) + float64(cfg.DecodedInFlightMaxBytes) +
		float64(cfg.ResponsesInFlightMaxBytes) + float64(cfg.CleanerDedupeBytes)
	switch {
	case cfg.Memory < memory.Least:
		logger.Warn("the memory limit is too low, and the node may be killed under load; give it 256 MiB or more", "bytes", int64(cfg.Memory), "source", source)
	case budgets > float64(cfg.Memory.Runtime()):
		logger.Warn("the budgets for requests, responses and compaction exceed the memory limit, and the node may be killed under load; give it more memory, or lower "+
			"requests.in.flight.max.bytes, socket.request.max.bytes, requests.decoded.max.bytes, responses.in.flight.max.bytes or log.cleaner.dedupe.buffer.size", "budgets", int64(budgets), "bytes", int64(cfg.Memory), "source", source)
	}
	return cfg
}

// announceMemory prints a notice if the memory limit has lowered the budgets.
func announceMemory(stdout io.Writer, cfg *config.Config) {
	if cfg.Memory.Small() {
		_, _ = fmt.Fprintf(stdout, "The node fits its budgets to a memory limit of %s, and accepts requests of up to %s.\n",
			human.Size(int64(cfg.Memory)), human.Size(int64(cfg.RequestMaxBytes)))
	}
}

// These constants set how often the garbage collector runs by default: between two collections, the
// heap grows by spareHeap, but at least by collectMin and at most by collectMax percent of the live
// heap. A busy node reuses its buffers, and the live heap of an idle node is small, so that memory
// stays small, too. A node with tens of thousands of partitions has a large live heap that hardly
// changes, and would otherwise take three times as much memory.
const (
	collectMax = 200
	collectMin = 50
	spareHeap  = 96 << 20
)

// A burst of work, such as a start with many partitions, leaves garbage that an idle node would
// keep for minutes. Without a collection for restAfter, the node collects the garbage and returns
// the memory, if that is more than surplusMin and half of the live heap.
const (
	restAfter  = 15 * time.Second
	surplusMin = 32 << 20
)

// surplus reports whether enough memory can be freed to justify a collection. objects includes
// garbage, and free is memory that was not returned to the system.
func surplus(objects, free, live uint64) bool {
	return objects+free > live+max(surplusMin, live/2)
}

func collectPercent(live uint64) int {
	return int(min(max(spareHeap*100/max(live, 1), collectMin), collectMax))
}

// tuneRuntime configures the garbage collector unless GOGC is set.
func tuneRuntime() {
	if os.Getenv("GOGC") != "" {
		return
	}
	debug.SetGCPercent(collectMax)
	collected := make(chan struct{}, 1)
	go func() {
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/free:bytes"}}
		rest := time.NewTimer(restAfter)
		for set := collectMax; ; rest.Reset(restAfter) {
			select {
			case <-collected:
			case <-rest.C:
				if metrics.Read(live); surplus(live[1].Value.Uint64(), live[2].Value.Uint64(), live[0].Value.Uint64()) {
					debug.FreeOSMemory()
				}
				continue
			}
			metrics.Read(live)
			// Set the percentage only if it has changed, because each call stops the process for a
			// moment.
			if percent := collectPercent(live[0].Value.Uint64()); percent > set*5/4 || percent < set*4/5 {
				debug.SetGCPercent(percent)
				set = percent
			}
		}
	}()
	afterCollection(collected)
}

// afterCollection signals after each garbage collection. It allocates an unreachable object, whose
// cleanup runs at the next collection and allocates another.
func afterCollection(signal chan struct{}) {
	runtime.AddCleanup(new([64]byte), func(signal chan struct{}) {
		chans.Signal(signal)
		afterCollection(signal)
	}, signal)
}
