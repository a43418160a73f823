package config

import (
	"fmt"
	"math"
	"strconv"
	"time"
)

// cleanerKeys configure log compaction on this node.
var cleanerKeys = []Key{
	boolean("log.cleaner.enable", true, func(c *Config) *bool { return &c.CleanerEnabled },
		"Whether topics with cleanup.policy=compact are compacted. If false they grow without limit, including the internal topics."),
	number("log.cleaner.threads", Int, 1, 1, 64, func(c *Config) *int { return &c.CleanerThreads },
		"The maximum number of logs that are compacted at the same time.").dynamic(),
	number("log.cleaner.dedupe.buffer.size", Long, 128*mib, 64<<10, 1<<40, func(c *Config) *int64 { return &c.CleanerDedupeBytes },
		"The maximum memory for record keys during compaction, for all threads together, in bytes; "+
			"each key takes 24 bytes. A log with more keys is compacted in several passes. "+
			"Memory is allocated only during compaction, and only as much as the log needs.").dynamic(),
	number("log.cleaner.io.buffer.size", Int, 512<<10, 8<<10, math.MaxInt32, func(c *Config) *int { return &c.CleanerIOBytes },
		"The memory for read and write buffers during compaction, for all threads together, in bytes. A larger batch is processed anyway.").dynamic(),
	fraction("log.cleaner.io.buffer.load.factor", 0.9, 0.01, 0.99, func(c *Config) *float64 { return &c.CleanerLoadFactor },
		"The maximum load factor of the table of keys. A higher value compacts more of a log in one pass but makes lookups slower.").dynamic(),
	fraction("log.cleaner.io.max.bytes.per.second", math.MaxFloat64, 1024, math.MaxFloat64, func(c *Config) *float64 { return &c.CleanerBytesPerSecond },
		"The maximum rate at which compaction reads and writes, for all threads together, in bytes per second.").dynamic(),
	duration("log.cleaner.backoff.ms", Long, 15_000, 1, func(c *Config) *time.Duration { return &c.CleanerBackoff },
		"The time until the next check if no log needs compaction, in milliseconds.").dynamic(),
	forTopic("log.cleaner.min.cleanable.ratio", "min.cleanable.dirty.ratio", 1).dynamic(),
	forTopic("log.cleaner.delete.retention.ms", "delete.retention.ms", 1).dynamic(),
	forTopic("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms", 1).dynamic(),
	forTopic("log.cleaner.max.compaction.lag.ms", "max.compaction.lag.ms", 1).dynamic(),
}

// fraction returns a key with a floating-point value.
func fraction(name string, def, lowest, highest float64, field func(*Config) *float64, doc string) Key {
	text := func(f float64) string {
		if f == math.MaxFloat64 {
			return "1.7976931348623157E308" // as Kafka's tools print it
		}
		return strconv.FormatFloat(f, 'f', -1, 64)
	}
	valid := fmt.Sprintf("%s to %s", text(lowest), text(highest))
	if highest == math.MaxFloat64 {
		valid = "at least " + text(lowest)
	}
	if lowest == -math.MaxFloat64 {
		valid = ""
	}
	return Key{Name: name, Type: Double, Default: text(def), Valid: valid, Doc: doc, set: func(c *Config, value string) error {
		f, err := strconv.ParseFloat(value, 64)
		if err != nil || math.IsNaN(f) {
			return fmt.Errorf("%q is not a number of type double", value)
		}
		if f < lowest || f > highest {
			return fmt.Errorf("%s is out of range, want %s", value, valid)
		}
		*field(c) = f
		return nil
	}}
}
