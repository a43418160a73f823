//go:build integration && linux

package latest

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"runtime"
	"runtime/pprof"
	"strings"
	"syscall"
	"testing"
	"time"

	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table/iceberg"
)

var python = flag.String("duckdb", "", "a Python with DuckDB, for TestRoundCost; empty skips it")

// duckDBMerge is the same merge for DuckDB. It prints its CPU time in seconds and its rows.
const duckDBMerge = `
import duckdb, sys, time
out, new, *old = sys.argv[1:]
db = duckdb.connect()
db.sql("SET threads = 1; SET enable_progress_bar = false")
began = time.process_time()
rows = db.execute(f"""COPY (
    WITH new AS (FROM read_parquet('{new}') QUALIFY row_number() OVER (PARTITION BY kafka.key ORDER BY kafka."offset" DESC) = 1)
    SELECT * FROM read_parquet({old}) old ANTI JOIN new ON old.kafka.key = new.kafka.key
    UNION ALL FROM new WHERE op IS NOT NULL
) TO '{out}' (FORMAT parquet, COMPRESSION zstd, COMPRESSION_LEVEL 1)""").fetchone()[0]
print(time.process_time() - began, rows)
`

// TestRoundCost prints the CPU time of rounds with a minute of 1,000 updates a second to a million
// keys, beside that of DuckDB. Both run on one core.
func TestRoundCost(t *testing.T) {
	if *python == "" {
		t.Skip("run make latest-lag")
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const keys, perFile, updates = 1_000_000, 100_000, 60_000
	dir := t.TempDir()
	b, err := bucket.Open(bucket.Config{URL: "file://" + dir})
	if err != nil {
		t.Fatal(err)
	}
	x, rng, now := newTables(t, b), rand.New(rand.NewPCG(1, 0)), int64(1_790_000_000_000)
	write := func(n int, id func(int) int) {
		changes := make([]change, n)
		for i := range changes {
			now++
			changes[i] = customer(rng, id(i), now)
		}
		x.append(changes)
	}
	for first := 0; first < keys; first += perFile {
		write(perFile, func(i int) int { return first + i })
	}
	var second *iceberg.Table
	round := func() time.Duration {
		runtime.GC()
		began := cpuTime()
		pprof.Do(t.Context(), pprof.Labels("part", "round"), func(context.Context) { second = x.round("second") })
		return cpuTime() - began
	}
	fmt.Printf("build: %v\n", round().Round(time.Millisecond))
	for range 3 {
		write(updates, func(int) int { return rng.IntN(keys) })
		args := []string{"-c", duckDBMerge, dir + "/merged.parquet", fmt.Sprintf("%s/first/data/%d.parquet", dir, x.files)}
		x.must(second.EachFile(t.Context(), 0, func(f *iceberg.DataFile) { args = append(args, strings.TrimPrefix(f.Path, "file://")) }))
		out, err := exec.Command(*python, args...).CombinedOutput()
		var seconds float64
		var rows int64
		if _, err2 := fmt.Sscan(string(out), &seconds, &rows); err != nil || err2 != nil {
			t.Fatalf("%v: %s", err, out)
		}
		took := round().Seconds()
		fmt.Printf("round: %.2f s for %d MB; DuckDB: %.2f s; %.2f times as much (target: at most 2)\n",
			took, second.Meta.Total("total-files-size")>>20, seconds, took/seconds)
		if got := second.Meta.Total("total-records"); got != rows {
			t.Errorf("%d rows; DuckDB has %d", got, rows)
		}
	}
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // fails only for wrong arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// customer returns a change as Debezium writes it. One in a hundred is a tombstone.
func customer(rng *rand.Rand, id int, now int64) change {
	c := change{int32(id % 6), record.Record{Timestamp: now, Key: fmt.Appendf(nil, `{"id":%d}`, id)}}
	if rng.IntN(100) > 0 {
		c.Value = fmt.Appendf(nil, `{"after":{"id":%d,"name":"Customer %x","email":"%x@example.com","city":"City %d",`+
			`"balance":%d.25,"active":true},"source":{"connector":"postgresql","db":"shop","schema":"public",`+
			`"table":"customers","ts_ms":%d,"txId":%d,"lsn":%d},"op":"u","ts_ms":%d}`,
			id, rng.Uint32(), rng.Uint64(), rng.IntN(1000), rng.IntN(10_000), now, now/10, now*100+rng.Int64N(100), now)
	}
	return c
}
