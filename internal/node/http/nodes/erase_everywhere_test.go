package nodes

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parquet-go/parquet-go"
	"github.com/twmb/avro/ocf"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/txntest"
	"chronik/internal/views/search/index"
)

// planted is in the keys, headers and values of the records to erase, and nowhere else. It sorts
// first, so that it is also a bound of the table's columns.
const planted = "aaqzplantedxv"

// copies finds the planted text in files and objects. It trusts no index or manifest to say where
// records are: a record batch counts wherever its checksum fits.
type copies struct {
	t      *testing.T
	codecs record.Codecs
	found  map[string]string // a name for each kind of place
}

func (c *copies) note(kind, name string, data []byte) {
	if bytes.Contains(data, []byte(planted)) {
		c.found[kind] = name
	}
}

func (c *copies) decode(kind, name string, data []byte) {
	c.note(kind, name, data)
	const magicAt = 16
	for at := 0; at+record.HeaderSize <= len(data); at++ {
		if data[at+magicAt] != 2 {
			continue
		}
		if b, _, err := record.Next(data[at:]); err == nil && b.VerifyCRC() {
			for r, err := range c.codecs.Records(b, 0) {
				c.check(name, err)
				c.note(fmt.Sprint(kind, " ", b.Codec()), name, fmt.Appendf(nil, "%s %s %s", r.Key, r.Value, r.Headers))
			}
		}
	}
	switch path.Ext(name) {
	case ".parquet":
		f, err := parquet.OpenFile(bytes.NewReader(data), int64(len(data)))
		c.check(name, err)
		rows := make([]parquet.Row, f.NumRows()+1)
		n, _ := parquet.NewReader(f).ReadRows(rows) // the count shows an error
		if int64(n) != f.NumRows() {
			c.t.Fatalf("%s: read %d of %d rows", name, n, f.NumRows())
		}
		c.note("table rows", name, fmt.Append(nil, rows[:n]))
	case ".avro":
		r, err := ocf.NewReader(bytes.NewReader(data))
		c.check(name, err)
		for entry := any(nil); r.Decode(&entry) == nil; entry = nil {
			c.note("table manifest", name, fmt.Appendf(nil, "%s", entry))
		}
	}
}

func (c *copies) check(name string, err error) {
	if err != nil {
		c.t.Fatalf("%s: %v", name, err)
	}
}

func (c *copies) walk(fs vfs.FS, name string) {
	info, err := fs.Stat(name)
	c.check(name, err)
	if info.Dir {
		names, err := fs.ReadDir(name)
		c.check(name, err)
		for _, inner := range names {
			c.walk(fs, path.Join(name, inner))
		}
		return
	}
	data, err := vfs.ReadFile(fs, name)
	c.check(name, err)
	kind := strings.Split(name, "/")[2]
	c.decode(kind, name, data)
	if r, err := index.Open(fs, name); err == nil { // it has hashes of words
		blocks, err := r.Matching(index.Word(planted))
		c.check(name, err)
		c.check(name, r.Close())
		if slices.ContainsFunc(blocks, func(b byte) bool { return b != 0 }) {
			c.found[kind] = name
		}
	}
}

func findCopies(t *testing.T, cluster *nodetest.Cluster) map[string]string {
	c := &copies{t: t, found: map[string]string{}}
	for _, disk := range cluster.Disks {
		c.walk(disk.Clone(), "/data")
	}
	for o, err := range cluster.Bucket.List(t.Context(), "", "") {
		c.check("the bucket", err)
		if data, err := bucket.ReadAll(t.Context(), cluster.Bucket, o.Key, math.MaxInt32); err == nil { // unless it has just expired
			c.decode("bucket "+strings.Split(o.Key+"/", "/")[1], o.Key, data)
		}
	}
	return c.found
}

// storedRecords describes each record of a topic's partition, as its leader has it.
func storedRecords(t *testing.T, c *nodetest.Cluster, topic string) (all []string) {
	p := c.Nodes[c.Nodes[0].Image().Topic(topic).Partitions.At(0).Leader-1].Partition(t, topic)
	var codecs record.Codecs
	for from := p.LogStart(); from < p.HighWatermark(); {
		res, err := p.Fetch(replica.FetchRequest{
			From: from, MaxBytes: 1 << 20, MinOneBatch: true, LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch,
		})
		if err != nil {
			t.Fatal(err)
		}
		data, _ := res.Records.AppendTo(nil)
		res.Records.Release()
		for b := range record.Batches(data) {
			for r := range codecs.Records(b, 0) {
				all = append(all, fmt.Sprintf("%d %d %s %s %s", r.Offset, r.Timestamp, r.Key, r.Value, r.Headers))
			}
		}
		if from = max(from, res.Next); res.Pending {
			time.Sleep(10 * time.Millisecond)
		}
	}
	return all
}

// plant writes a batch with each codec. The text is in a key, a header and a field of three of its
// six records.
func plant(t *testing.T, c *nodetest.Cluster, topic string) {
	codecs := []kgo.CompressionCodec{
		kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
	}
	for _, codec := range codecs {
		var batch []*kgo.Record
		for i := range 6 {
			key, user, customer := "other", "other", "other"
			*[]*string{&key, new(""), &user, new(""), &customer, new("")}[i] = planted
			value := fmt.Appendf(nil, `{"customer":%q,"note":%q}`, customer, strings.Repeat("compress me ", 20))
			batch = append(batch, &kgo.Record{
				Topic: topic, Key: []byte(key), Value: value, Headers: []kgo.RecordHeader{{Key: "user", Value: []byte(user)}},
			})
		}
		client := c.Client(kgo.ProducerBatchCompression(codec), kgo.ProducerLinger(time.Second))
		nodetest.MustProduce(t, client, batch...)
		client.Close()
	}
}

// fillAround writes enough for a closed segment and a search index.
func fillAround(t *testing.T, client *kgo.Client, topic string) {
	for i := range 5 {
		value := fmt.Appendf(nil, `{"customer":"filler","note":%q}`, strings.Repeat(" ", 300_000))
		nodetest.MustProduce(t, client, &kgo.Record{Topic: topic, Key: fmt.Append(nil, "filler", i), Value: value})
	}
}

// plantAndFill creates a topic with the planted text, also in an aborted record, and fills it.
func plantAndFill(t *testing.T, c *nodetest.Cluster, topic string, settings ...string) {
	client := c.Client(kgo.ProducerBatchCompression(kgo.NoCompression()))
	createWith(t, client, topic, 3, settings...)
	plant(t, c, topic)
	writer := c.Client(txntest.InTurn(0).Producer(topic)...)
	if err := writer.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	produceEach(t, writer, topic, planted+"={}")
	if err := writer.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
		t.Fatal(err)
	}
	writer.Close()
	fillAround(t, client, topic)
}

func erasingCluster(t *testing.T, set ...string) *nodetest.Cluster {
	return nodetest.NewCluster(t, 3, append(set, "http.admin.tokens="+nodetest.TokenFile(t),
		"transaction.state.log.num.partitions=1", "log.retention.check.interval.ms=5000")...)
}

// eraseEverywhere erases the planted text, which must be in these kinds of places beforehand. Once
// the receipt is complete, no place may have it, and all other records must be unchanged.
func eraseEverywhere(t *testing.T, c *nodetest.Cluster, wantPlan string, kinds ...string) {
	n := c.Nodes[0]
	createWith(t, c.Client(), "written-last", 3) // so that the WAL still has its records
	plant(t, c, "written-last")
	want := map[string][]string{}
	for topic := range n.Image().Topics() {
		if !topic.Internal { // reading also fills the cache of downloads
			records := storedRecords(t, c, topic.Name)
			want[topic.Name] = slices.DeleteFunc(records, func(r string) bool { return strings.Contains(r, planted) })
		}
	}
	before := findCopies(t, c)
	for _, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		kinds = append(kinds, "partitions "+codec, "wal "+codec)
	}
	if unseen := slices.DeleteFunc(kinds, func(kind string) bool { return before[kind] != "" }); len(unseen) > 0 {
		t.Errorf("before the erasure, the test finds no copy in %q, but in %q", unseen, slices.Sorted(maps.Keys(before)))
	}
	plan := postErasure(t, n, "", fmt.Sprintf(`{"keys": [%q], "fields": ["header.user=%[1]s", "customer=%[1]s"]}`, planted))
	if got := summaryOf(plan); got != wantPlan+"; written-last 15" {
		t.Errorf("plan: %s", got)
	}
	receipt := *plan.Receipt
	for receipt.State != api.ErasureComplete {
		time.Sleep(time.Second)
		if receipt = nodetest.ViewOf[api.ErasureView](t, n, "/v1/erasures/1"); time.Since(receipt.Started) > 2*time.Hour {
			t.Fatal(receipt.Waiting())
		}
	}
	t.Logf("complete after %v, with the notes %q", time.Since(receipt.Started), receipt.Notes)
	if left := findCopies(t, c); len(left) > 0 {
		t.Errorf("the receipt is complete, but copies are left: %v", left)
	}
	for topic, others := range want {
		if got := storedRecords(t, c, topic); !slices.Equal(got, others) {
			t.Errorf("%s has %d records, want the %d others unchanged", topic, len(got), len(others))
		}
	}
	for _, n := range c.Nodes {
		if strings.Contains(n.Log.String(), planted) {
			t.Errorf("the log of node %d has the text", n.ID)
		}
	}
}

func TestCompleteErasureLeavesNoCopyOnDisks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := erasingCluster(t)
		plantAndFill(t, c, "indexed", "chronik.search=true")
		time.Sleep(time.Minute) // for the index
		eraseEverywhere(t, c, "indexed 16 1 aborted", "search")
	})
}
