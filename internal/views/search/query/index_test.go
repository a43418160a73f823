package query

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/record/decoder"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
	"chronik/internal/views/search/index"
	"chronik/internal/views/search/text"
)

// sample is an index with its records.
type sample struct {
	r       *rand.Rand
	file    *index.Range
	records [][]*record.View // of each block
}

// number returns a number as records and queries may write it.
func number(r *rand.Rand) string {
	switch r.IntN(12) {
	case 0:
		return fmt.Sprint(r.IntN(5))
	case 1:
		return fmt.Sprintf("-%d.%d", r.IntN(100), r.IntN(10))
	case 2:
		return fmt.Sprintf("%de%d", r.IntN(100), r.IntN(6)-3)
	case 3:
		return fmt.Sprint(uint64(1<<53) + r.Uint64N(64))
	case 4:
		return []string{"-0", "0", "0.0", "1E2", "-1e-2", "1e400", "-1e400", "00007", "1e-400", "2.00000000000000000001", "1.99999999999999999999"}[r.IntN(11)]
	}
	return fmt.Sprintf("%.2f", r.Float64()*100)
}

// phraseOf returns two or three of few words.
func phraseOf(r *rand.Rand) string {
	words := make([]string, 2+r.IntN(2))
	for i := range words {
		words[i] = []string{"text", "Connection", "refused", "GRÖSSE", "größe", "東", "京", "v2", "international9", "gross", "GROẞ", "CONNECTİON", "reﬁt", "refit"}[r.IntN(14)]
	}
	return strings.Join(words, " ")
}

// document returns JSON whose fields vary as much as shape says.
func document(r *rand.Rand, shape int) []byte {
	b := fmt.Appendf(nil, `{"level":"%s"`, []string{"info", "warn", "error"}[min(2, r.IntN(1+shape%4))])
	if shape%3 > 0 || r.IntN(50) > 0 {
		b = fmt.Appendf(b, `,"amount":%s`, number(r))
	}
	if shape%5 == 0 {
		b = fmt.Appendf(b, `,"status":%d`, 200+r.IntN(1+shape%7*2))
	} else {
		b = fmt.Appendf(b, `,"status":"%d"`, 200+r.IntN(400))
	}
	if r.IntN(4) == 0 {
		b = fmt.Appendf(b, `,"sizes":[%s,"%s",%q]`, number(r), number(r), []string{"", "-", "inf", "+5", "0x1p3", `\u0031`, "nan", "x 1"}[r.IntN(8)])
	}
	if r.IntN(8) == 0 {
		b = fmt.Appendf(b, `,"text":"%s%s%s"`, phraseOf(r), []string{", ", `\n`, `\u0020`}[r.IntN(3)], phraseOf(r))
	}
	if shape%4 == 1 && r.IntN(20) == 0 {
		b = fmt.Appendf(b, `,"f7":%s`, []string{`{}`, `[]`, `{"a":1}`}[r.IntN(3)])
	}
	if shape%11 == 0 {
		for range 30 {
			b = fmt.Appendf(b, `,"f%d":%s`, r.IntN(100), number(r))
		}
	}
	return append(b, '}')
}

// newSample indexes small ranges, most of which are a block, and joins them.
func newSample(t *testing.T, r *rand.Rand, ranges int) *sample {
	s := &sample{r: r}
	fs := vfstest.NewMem(0)
	var one, all index.Builder
	all.Reset(0)
	next := kafka.Offset(0)
	save := func(b *index.Builder) *index.Range {
		f, err := fs.Create(fmt.Sprint(next))
		if err == nil {
			err = b.Write(f, kafka.TopicPartition{}, 1)
		}
		if err != nil {
			t.Fatal(err)
		}
		file, err := index.Open(fs, fmt.Sprint(next))
		if err != nil {
			t.Fatal(err)
		}
		return file
	}
	var words text.Splitter
	var records []*record.View
	for shape := range ranges {
		one.Reset(next)
		for range r.IntN(100) {
			v := &record.View{Offset: next, Value: document(r, shape)}
			if r.IntN(3) > 0 {
				v.Key = []byte([]string{number(r), "", "-", `{"id":"\u0037"}`}[min(3, r.IntN(8*(1+shape%2)))])
			}
			words.Split(v)
			one.Add(v, &words)
			records = append(records, v)
			next++
		}
		next++
		one.End(next)
		part := save(&one)
		if err := all.Append(part); err != nil {
			t.Fatal(err)
		}
		_ = part.Close()
	}
	next++
	s.file = save(&all)
	t.Cleanup(func() { _ = s.file.Close() })
	for _, b := range s.file.Blocks {
		n := 0
		for n < len(records) && records[n].Offset < b.End {
			n++
		}
		s.records, records = append(s.records, records[:n]), records[n:]
	}
	return s
}

// question returns a random query.
func (s *sample) question(depth int) string {
	if depth > 0 {
		switch s.r.IntN(5) {
		case 0:
			return "(" + s.question(depth-1) + " AND " + s.question(depth-1) + ")"
		case 1:
			return "(" + s.question(depth-1) + " OR " + s.question(depth-1) + ")"
		case 2, 3:
			return "NOT " + s.question(depth-1)
		}
	}
	field := []string{"amount", "status", "sizes", "key", "f7", "level", "value", "key.id"}[s.r.IntN(8)]
	switch s.r.IntN(12) {
	case 10, 11:
		return []string{"", "text:", "value:"}[s.r.IntN(3)] + `"` + phraseOf(s.r) + `"`
	case 0:
		return field + ":*"
	case 1:
		return field + ":" + []string{"info", "error", "200", "7", "in*", "2*"}[s.r.IntN(6)]
	case 2:
		return field + "=" + []string{`""`, "-", "info", "200", "+5", "2.0", "1e2", "0"}[s.r.IntN(8)]
	case 3:
		return []string{"level", "info", "200", "inf*", `"level info"`, `"status 200"`, "amount", "level*", "statu*", "status2*"}[s.r.IntN(10)]
	case 4:
		return "level:(info OR warn)"
	case 5:
		return fmt.Sprintf("status:(%d..%d OR %d)", 200+s.r.IntN(3), 203+s.r.IntN(300), 200+s.r.IntN(9))
	}
	for {
		q := field + ":" + []string{">", ">=", "<", "<=", ""}[s.r.IntN(5)] + number(s.r)
		if _, err := Parse(q, decoder.Choice{}); err != nil {
			continue
		}
		if s.r.IntN(2) == 0 {
			if both := field + ":" + number(s.r) + ".." + number(s.r); valid(both) {
				return both
			}
		}
		return q
	}
}

func valid(query string) bool {
	_, err := Parse(query, decoder.Choice{})
	return err == nil
}

// The index never excludes a block with a matching record.
func TestIndexExcludesNoMatch(t *testing.T) {
	for seed := range testkit.Seeds(t, 3, 1) {
		s := newSample(t, rand.New(rand.NewPCG(seed, 7)), 45)
		excluded, without := 0, 0
		var words text.Splitter
		for range 200 {
			text := s.question(3)
			q, err := Parse(text, decoder.Choice{})
			if err != nil {
				t.Fatalf("%s: %v", text, err)
			}
			found, err := s.file.Matching(q.Expression(0))
			if err != nil {
				t.Fatal(err)
			}
			words.FieldsOnly = q.fieldsOnly
			for i, records := range s.records {
				matches, last := 0, (*record.View)(nil)
				for _, v := range records {
					if words.Split(v); q.Matches(&words, 0) {
						matches++
						last = v
					}
				}
				may := found[i/8]>>(i%8)&1 == 1
				if matches > 0 && !may {
					t.Fatalf("seed %d: %s: the index excludes block %d, in which %d of %d records match: %q %s", seed, text, i, matches, len(records), last.Key, last.Value)
				}
				if matches == 0 {
					without++
					if !may {
						excluded++
					}
				}
			}
		}
		if excluded*2 < without {
			t.Errorf("seed %d: only %d of %d blocks without a match are excluded", seed, excluded, without)
		}
	}
}

// Queries that match nothing exclude nearly all blocks, although these have all of their words.
func TestIndexExcludes(t *testing.T) {
	fs := vfstest.NewMem(0)
	var b index.Builder
	var words text.Splitter
	r := rand.New(rand.NewPCG(1, 1))
	b.Reset(0)
	const records = 100_000
	for i := range kafka.Offset(records) {
		v := record.View{Offset: i, Value: fmt.Appendf(nil, `{"order":"o-%d","customer":%d,"level":"%s","status":%d,"amount":%d.%02d,"trace":"%08x"}`, 1_000_000_000+i, r.IntN(1_000_000)*10, []string{"info", "warn"}[r.IntN(2)],
			200+r.IntN(30), r.IntN(500), r.IntN(100), r.Uint32())}
		words.Split(&v)
		b.Add(&v, &words)
	}
	b.End(records)
	f, err := fs.Create("index")
	if err == nil {
		err = b.Write(f, kafka.TopicPartition{}, 1)
	}
	if err != nil {
		t.Fatal(err)
	}
	file, err := index.Open(fs, "index")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	size, _ := f.Size()
	t.Logf("%d blocks, %.1f bytes for a record", len(file.Blocks), float64(size)/records)
	for _, query := range []string{"customer:5000001..5000009", "amount:499.985..499.989", "amount:>500", "amount:<0", "NOT order", "NOT amount:*", "NOT amount:>=0", "NOT status:200..299", "NOT level:(info OR warn)",
		"level:fatal", `level=""`, `customer=""`, "NOT (customer:* AND order)", "customer:5000001..5000009 OR amount:>1000", "trace:abcde*", "abcdef01*", "customer:5000000..5010000 AND amount:200..201",
		"amount:200..201 AND level:info AND (customer:0..5000 OR customer:7000000..7005000)", "amount:>200 AND amount:<200.005", `"order level"`, `"info level"`, `value:"level status"`} {
		q, err := Parse(query, decoder.Choice{})
		if err != nil {
			t.Fatal(err)
		}
		blocks, err := file.Matching(q.Expression(0))
		if err != nil {
			t.Fatal(err)
		}
		found := 0
		for i := range file.Blocks {
			found += int(blocks[i/8] >> (i % 8) & 1)
		}
		if found > 1+len(file.Blocks)/8 {
			t.Errorf("%s: %d of %d blocks may match", query, found, len(file.Blocks))
		}
	}
}
