//go:build integration && linux

package tables

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/human"
	"chronik/internal/node/http/api"
	"chronik/test/lib/node"
)

var (
	lagKeys = flag.Int("keys", 0, "the number of keys of TestLatestLag; 0 skips it")
	lagFor  = flag.Duration("updates", 6*time.Minute, "how long TestLatestLag updates keys")
)

// TestLatestLag prints how long a node with 512 MiB takes to build a table of latest rows, and how
// far that lags behind the first table under 1,000 updates of random keys a second. It fails on a
// wrong number of rows and on too much memory. Times depend on the machine.
func TestLatestLag(t *testing.T) {
	if *lagKeys == 0 {
		t.Skip("run make latest-lag")
	}
	const limit = 512 << 20
	c := node.NewCluster(t, 1, "bucket=file://"+t.TempDir(), fmt.Sprint("memory.limit.bytes=", limit))
	c.Start()
	m := c.Members[0]
	rowsOf(t, m, "topic create customers -p 6 -c chronik.table=iceberg")
	client, err := kgo.NewClient(kgo.SeedBrokers(c.Bootstrap()...), kgo.DefaultProduceTopic("customers"))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	produce := func(n int, id func(int) int) {
		for i := range n {
			client.Produce(t.Context(), customer(id(i)), func(_ *kgo.Record, err error) {
				if err != nil {
					t.Error(err)
				}
			})
		}
		_ = client.Flush(t.Context()) // the callbacks have the errors
	}
	describe := func() (v api.TableDetail) {
		if err := json.Unmarshal(outputOf(t, commandAt(t, m, "table describe customers --json")), &v); err != nil {
			t.Fatal(err)
		}
		return v
	}
	await := func(what string, done func(api.TableDetail) bool) {
		c.Within(time.Hour, what, func(context.Context) error {
			if time.Sleep(time.Second); !done(describe()) {
				return errors.New("not yet")
			}
			return nil
		})
	}
	keys := int64(*lagKeys)
	produce(*lagKeys, func(i int) int { return i })
	await("the first table has all keys", func(v api.TableDetail) bool { return v.Records == keys })

	began := time.Now()
	rowsOf(t, m, "topic alter customers -c chronik.table.latest=true")
	await("the second table is built", func(v api.TableDetail) bool { return v.Latest.Rows == keys })
	fmt.Printf("%d keys, %s: built in %v\n", keys, human.Size(describe().Latest.Bytes), time.Since(began).Round(time.Second))

	var lag, firstLag float64
	records := keys
	for end, second := time.Now().Add(*lagFor), time.Tick(time.Second); time.Now().Before(end); <-second {
		produce(1000, func(int) int { return rand.IntN(*lagKeys) })
		records += 1000
		v := describe()
		lag, firstLag = max(lag, v.Latest.LagSeconds), max(firstLag, v.LagSeconds)
	}
	await("both tables have all updates", func(v api.TableDetail) bool {
		lag = max(lag, v.Latest.LagSeconds)
		return v.Records == records && v.Latest.LagRecords == 0
	})
	peak := costs{t, m}.nodePeakMB()
	fmt.Printf("%d updates: at most %.0f s behind the first table (target for a million keys: 120), which lagged at most %.0f s; "+
		"the node took at most %d MB\n", records-keys, lag, firstLag, peak)
	if rows := describe().Latest.Rows; rows != keys || peak*1e6 > limit {
		t.Errorf("%d rows, want %d; %d MB, want at most %d", rows, keys, peak, limit/1_000_000)
	}
}

// customer returns a change of about 330 bytes, as Debezium writes it.
func customer(id int) *kgo.Record {
	now := time.Now().UnixMilli()
	return &kgo.Record{Key: fmt.Appendf(nil, `{"id":%d}`, id), Value: fmt.Appendf(nil,
		`{"before":null,"after":{"id":%d,"name":"Customer %x","email":"%x@example.com","city":"City %d","balance":%d.25,`+
			`"active":true},"source":{"connector":"postgresql","db":"shop","schema":"public","table":"customers","ts_ms":%d,`+
			`"txId":%d,"lsn":%d},"op":"u","ts_ms":%d}`,
		id, rand.Uint32(), rand.Uint64(), rand.IntN(1000), rand.IntN(10_000), now, now/10, now*100+rand.Int64N(100), now)}
}
