package config

import (
	"math"
	"strconv"

	"chronik/internal/base/memory"
)

// MemoryLimitKey replaces the limit of the cgroup.
const MemoryLimitKey = "memory.limit.bytes"

var memoryKey = number(MemoryLimitKey, Long, none, -1, math.MaxInt64, func(c *Config) *memory.Limit { return &c.Memory },
	"The memory that the node may use together with its page cache, in bytes; by default the limit of its cgroup, and -1 for no limit. "+
		"Below 2 GiB, the defaults of the keys that limit memory are lower in proportion.").own()

// fittedKeys are the keys whose defaults follow a small memory limit. Their defaults are scaled
// from full, or from the key's own default if full is 0, and stay between least and that default.
var fittedKeys = []struct {
	name        string
	full, least int64
}{
	{name: "requests.in.flight.max.bytes"},
	{name: "requests.decoded.max.bytes"},
	{name: "responses.in.flight.max.bytes"},
	// Clients cannot find out this limit, and would retry a refused request forever. So the limit
	// stays high.
	{name: "socket.request.max.bytes", full: 512 * mib},
	{name: "fetch.max.bytes"},
	{name: "fetch.session.partitions.max"},
	{name: "max.connections", full: 1 << 16},
	{name: "log.cleaner.dedupe.buffer.size"},
	{name: "remote.log.manager.copier.thread.pool.size", least: 1},
	{name: "remote.log.reader.threads", least: 4},
}

// WithMemoryLimit returns c for a node with that limit. Keys that were given keep their values.
func (c *Config) WithMemoryLimit(limit memory.Limit) *Config {
	with := *c
	if _, given := c.set[MemoryLimitKey]; !given {
		with.Memory = limit
		with.fitMemory()
	}
	return &with
}

// fitMemory lowers the defaults of fittedKeys.
func (c *Config) fitMemory() {
	if !c.Memory.Small() {
		return
	}
	c.fitted = map[string]string{}
	for _, f := range fittedKeys {
		k := brokerIndex[f.name]
		usual, _ := strconv.ParseInt(k.Default, 10, 64) // a test checks the table
		full := f.full
		if full == 0 {
			full = usual
		}
		c.fitted[f.name] = strconv.FormatInt(min(max(c.Memory.Scale(full), f.least), usual), 10)
		if _, given := c.set[f.name]; !given {
			_ = k.set(c, c.fitted[f.name])
		}
	}
}

// defaultOf returns the default of a broker key on this node.
func (c *Config) defaultOf(name string) string {
	if value, ok := c.fitted[name]; ok {
		return value
	}
	return brokerIndex[name].Default
}

// AdmitsOversize reports whether a request may exceed requests.in.flight.max.bytes, which the
// memory limit has lowered. Such a request is the only large one in progress.
func (c *Config) AdmitsOversize() bool {
	_, given := c.set["requests.in.flight.max.bytes"]
	return c.Memory.Small() && !given
}
