package broker

import (
	"math"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/base/memory"
)

func TestShareFiles(t *testing.T) {
	for _, limit := range []int{128, 256, 1024, 4096, 4200, 16384, 1 << 20, math.MaxInt32} {
		c := config.Default()
		f, err := shareFiles(limit, c)
		if err != nil {
			t.Fatal(err)
		}
		if f.store < 16 || f.clients < 16 || f.peers < 8 || f.http < 8 || f.store+f.clients+2*f.peers+f.http+limit/4 > limit && f.store+f.clients+2*f.peers+f.http+filesOfNode > limit {
			t.Errorf("shares of %d files: %+v", limit, f)
		}
		if full := limit >= 16384; full != (f.store >= 4096 && f.clients >= 10_000) {
			t.Errorf("shares of %d files: %+v", limit, f)
		}
	}
	if _, err := shareFiles(100, config.Default()); err == nil {
		t.Error("a limit of 100 files was accepted")
	}
}

// Unless files.open.max is set, segments get up to half of the descriptors, but none that clients
// need.
func TestSegmentFilesFollowTheLimit(t *testing.T) {
	const unset = math.MaxInt32
	for _, tc := range []struct {
		limit, files, connections int
		memory                    memory.Limit
		store, clients            int
	}{
		{4096, unset, unset, 0, 1616, 1616},
		{16_384, unset, unset, 0, 5008, 10_000},
		{65_536, unset, unset, 0, 32_080, 32_080},
		{65_536, unset, 1000, 0, 32_080, 32_080},
		{65_536, unset, 30_000, 0, 17_776, 46_384},
		{65_536, unset, 50_000, 0, 4096, 60_064},
		{65_536, unset, 70_000, 0, 4096, 60_064},
		{65_536, 100, unset, 0, 100, 64_060},
		{65_536, 50_000, unset, 0, 50_000, 14_160},
		{1 << 20, unset, unset, 0, 262_144, 785_056},
		{1 << 20, unset, unset, 1 << 30, 16_384, 1_030_816},
		{1 << 20, unset, unset, 128 << 20, 4096, 1_043_104},
	} {
		c := config.Default().WithMemoryLimit(tc.memory)
		if tc.files != unset {
			c.OpenFilesMax = tc.files
		}
		c.MaxConnections = tc.connections
		if f, err := shareFiles(tc.limit, c); err != nil || f.store != tc.store || f.clients != tc.clients {
			t.Errorf("%+v: %+v, %v", tc, f, err)
		}
	}
}

// Linux refuses more than fs.nr_open, 1,048,576 by default, even to root.
func TestOpenFilesWantedIsGranted(t *testing.T) {
	for _, limit := range []memory.Limit{0, 256 << 20, 16 << 30, 1 << 40} {
		if wanted := openFilesWanted(config.Default().WithMemoryLimit(limit)); wanted > 1<<20 || wanted < 4096+8192 {
			t.Errorf("with %d bytes of memory, a node asks for %d files", limit, wanted)
		}
	}
}

func TestConnectionsFollowMemory(t *testing.T) {
	for limit, want := range map[memory.Limit]int{256 << 20: 8192, 4 << 30: 131_072, 0: 524_288} {
		b := &Broker{live: config.NewLive(config.Default().WithMemoryLimit(limit))}
		if got := b.connectionLimits(); got.Memory != want || got.Total != math.MaxInt32 {
			t.Errorf("with %d bytes: %+v, want %d connections", limit, got, want)
		}
	}
}

func TestStatedDefaultsMeanNoLimit(t *testing.T) {
	const highest = "2147483647"
	unset := config.Default().WithMemoryLimit(128 << 20)
	atStart, err := config.New(map[string]config.Setting{"max.connections": {Value: highest},
		"files.open.max": {Value: highest}})
	if err != nil {
		t.Fatal(err)
	}
	atStart = atStart.WithMemoryLimit(unset.Memory)
	atRunTime, err := unset.WithDynamic(map[string]string{"max.connections": highest}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []*config.Config{atStart, atRunTime} {
		if got := (&Broker{live: config.NewLive(c)}).connectionLimits(); got.Memory != 0 {
			t.Errorf("the memory limits the connections: %+v", got)
		}
	}
	wanted := openFilesWanted(atStart)
	if f, err := shareFiles(wanted, atStart); err != nil || wanted != filesOfKernel ||
		min(f.store, f.clients) < wanted/3 {
		t.Errorf("%d files are shared as %+v, %v", wanted, f, err)
	}
}
