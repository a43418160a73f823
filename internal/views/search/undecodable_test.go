package search

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/memory"
	"chronik/internal/base/record"
)

// Each undecodable record counts once, however many calls the search takes, and whether or not it
// has the words of the query.
func TestUndecodableRecordsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, RegistryEmpty)
		o.registry.register(1, orderSchema("amount"))
		broken := []string{`{"status":"paid"`, `{"status":"paid",}`, `{'status': 'open'}`, "text", "\xff\xfe"}
		readable := []string{`{"status":"paid"}`, `{"status":"open"}`, `{"status":"paid","n":NaN}`, "", "7", "null"}
		for timestamp := range int64(30) {
			b := record.NewBuilder()
			for _, value := range slices.Concat(broken, readable) {
				b.Add(timestamp, []byte("key"), []byte(value))
			}
			b.Add(timestamp, nil, nil)
			if timestamp == 0 {
				b.Add(timestamp, nil, append(framed(1, 5), " excess"...))
			}
			o.logs[0].append(b, &o.codecs)
		}
		o.nodes[0].callBytes = 300
		for query, want := range map[string]int64{"status:paid": 151, "NOT status:paid": 151, "paid": 1, "key.id:1": 331, "": 0} {
			for _, oldest := range []bool{false, true} {
				a := o.whole(query, 1000)
				a.Oldest = oldest
				found := o.within(*a)
				told := strings.Contains(strings.Join(found.Hints, " "), "could not be decoded")
				if found.Undecodable != want || told != (want > 0) {
					t.Errorf("a search for %q has %d, want %d; hints %q", query, found.Undecodable, want, found.Hints)
				}
			}
			if got := o.count(o.whole(query, 1), "", 0).Undecodable; got != want {
				t.Errorf("a count of %q has %d, want %d", query, got, want)
			}
		}
		late := o.whole("status:paid", 1)
		late.Since = 28
		if got := o.count(late, "", 0); got.Undecodable != 10 || got.Records != 4 {
			t.Errorf("in a range of times: %d undecodable, %d matches", got.Undecodable, got.Records)
		}
	})
}

// The count is that of a scan, although the blocks that the index excludes are not read.
func TestIndexCountsUndecodableRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, RegistryEmpty)
		o.registry.register(1, orderSchema("amount"))
		for timestamp := range int64(4) {
			b := record.NewBuilder()
			b.Add(2*timestamp, []byte("key"), []byte("text"))
			b.Add(2*timestamp, []byte("key"), []byte(`{"status":"open"}`))
			b.Add(2*timestamp, []byte("7"), []byte(`{"status":"open"`))
			b.Add(2*timestamp+1, nil, append(framed(1, 5), " excess"...))
			b.Add(2*timestamp+1, nil, []byte("null"))
			o.logs[0].append(b, &o.codecs)
			o.index()
		}
		for query, each := range map[string]int64{
			"status:paid": 3, "key.id:1": 3, "status:paid key.id:1": 4, "paid": 1, "status:open": 3,
		} {
			for _, oldest := range []bool{false, true} {
				a := o.whole(query, 1000)
				a.Oldest = oldest
				found := o.within(*a)
				if found.Undecodable != 4*each || len(found.Records) == 0 && found.Covered[0].Read > 0 {
					t.Errorf("%q: %d, want %d; %d were read", query, found.Undecodable, 4*each, found.Covered[0].Read)
				}
			}
			if got := o.count(o.whole(query, 1), "", 0).Undecodable; got != 4*each {
				t.Errorf("a count of %q has %d, want %d", query, got, 4*each)
			}
		}
		late := o.whole("status:paid", 1)
		late.Since = 5 // within a block
		if got := o.count(late, "", 0).Undecodable; got != 4 {
			t.Errorf("in a range of times: %d undecodable", got)
		}
	})
}

// The index lacks the words of such a record, so it must not rule the record out.
func TestRecordTooLargeForTheNodeIsReportedAndLaterFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, RegistryEmpty)
		o.nodes[0].o.Memory = memory.Least
		o.restart()
		o.registry.register(1, `{"type":"array","items":"int"}`)
		const items = 1_100_000
		b := record.NewBuilder()
		b.Add(0, nil, append(framed(1, items), append(bytes.Repeat([]byte{2 * 42}, items), 0)...))
		o.logs[0].append(b, &o.codecs)
		o.index()
		b = record.NewBuilder()
		b.Add(0, nil, framed(1, 0))
		o.logs[0].append(b, &o.codecs)
		o.index() // merges the two files
		if found := o.find("42", 0); found.Undecodable != 1 || found.Covered[0].Read != 1 {
			t.Errorf("%d undecodable records among %d that were read", found.Undecodable, found.Covered[0].Read)
		}
		o.nodes[0].o.Memory = 4 * memory.Least
		o.restart()
		if counted := o.count(o.whole("42", 1), "", 0); counted.Records != 1 {
			t.Errorf("with more memory, %d records match", counted.Records)
		}
	})
}

// One escape gives each value a text of its own, but the record still fits.
func TestLargeRecordWithAnEscapeIsSearched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, RegistryEmpty)
		o.nodes[0].o.Memory = memory.Least
		o.restart()
		o.registry.register(1, `{"type":"record","name":"All","fields":[`+
			`{"name":"items","type":{"type":"array","items":"int"}},{"name":"note","type":"string"}]}`)
		const items = 400_000
		b := record.NewBuilder()
		b.Add(0, nil, slices.Concat(framed(1, items), bytes.Repeat([]byte{2 * 42}, items), []byte("\x00\x02\n")))
		o.logs[0].append(b, &o.codecs)
		if counted := o.count(o.whole("items:42", 1), "", 0); counted.Records != 1 {
			t.Errorf("%d records match, and %d are undecodable", counted.Records, counted.Undecodable)
		}
	})
}
