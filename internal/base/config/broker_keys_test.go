package config

import (
	"strconv"
	"testing"
)

func TestDefaultsFollowTheMemoryLimit(t *testing.T) {
	c := Default().WithMemoryLimit(256 << 20)
	for _, f := range fittedKeys {
		k := BrokerKey(f.name)
		usual, _ := strconv.ParseInt(k.Default, 10, 64)
		e := (&Layers{Start: c}).Broker(k)
		if n, _ := strconv.ParseInt(e.Value, 10, 64); n >= usual || e.Source != FromDefault || k.Check(e.Value) != nil {
			t.Errorf("%s is reported as %s from source %d; its usual default is %d", f.name, e.Value, e.Source, usual)
		}
	}
	now, err := c.WithDynamic(map[string]string{"log.cleaner.dedupe.buffer.size": "100000000"}, nil)
	if err != nil || now.CleanerDedupeBytes != 100_000_000 || now.FetchMaxBytes != c.FetchMaxBytes || c.CleanerDedupeBytes != 16<<20 {
		t.Errorf("compaction has %d bytes, and %d after a change: %v", c.CleanerDedupeBytes, now.CleanerDedupeBytes, err)
	}
	if _, err := Load(Sources{Set: []string{"memory.limit.bytes=256"}}); err == nil {
		t.Error("a limit of 256 bytes is accepted")
	}
}
