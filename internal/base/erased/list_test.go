package erased

import (
	"bytes"
	"encoding/hex"
	"math/rand/v2"
	"slices"
	"testing"

	"chronik/internal/base/kafka"
)

func TestListAgreesWithAPlainSlice(t *testing.T) {
	const offsets, epochs = 30_000, 4
	random := rand.New(rand.NewPCG(1, 2))
	var l List
	var all []Range
	for step := range 60 {
		var added []Range
		for range 1 + random.IntN(300) {
			from := kafka.Offset(random.IntN(offsets))
			added = append(added, Range{from, from + kafka.Offset(random.IntN(4)), kafka.LeaderEpoch(random.IntN(epochs)), random.IntN(9) == 0})
		}
		if step%20 == 19 { // across several chunks
			added = append(added, Range{From: 100, End: offsets / 2, Epoch: kafka.LeaderEpoch(step / 20)})
		}
		before := l
		l, all = l.With(ListOf(added...)), append(all, added...)
		if !bytes.Equal(l.Pack(), ListOf(all...).Pack()) || !l.Pack().List().Equal(l) || !l.Covers(before) {
			t.Fatalf("step %d: the list depends on the order of its changes", step)
		}
		for range 200 {
			offset, epoch := kafka.Offset(random.IntN(offsets)), kafka.LeaderEpoch(random.IntN(epochs))
			has := slices.ContainsFunc(all, func(r Range) bool {
				return r.From <= offset && offset < r.End && (r.Epoch == epoch || r.OrEarlier && epoch < r.Epoch)
			})
			overlaps := slices.ContainsFunc(all, func(r Range) bool { return max(r.From, offset) < min(r.End, offset+3) })
			part := l.Clip(offset, offset+3)
			if l.Has(epoch, offset) != has || part.Has(epoch, offset) != has || l.Overlaps(offset, offset+3) != overlaps || part.Empty() == overlaps {
				t.Fatalf("step %d: offset %d of epoch %d: want %t and %t", step, offset, epoch, has, overlaps)
			}
		}
	}
	if len(l.chunks) < 3 {
		t.Errorf("only %d chunks were tested", len(l.chunks))
	}
}

func TestAnUnknownEpochTakesNoLaterRecord(t *testing.T) {
	l := ListOf(Range{From: 5, End: 6, Epoch: AnyEpoch}).AsOf(3)
	if !l.Has(0, 5) || !l.Has(3, 5) || l.Has(4, 5) {
		t.Errorf("%+v", slices.Collect(l.All()))
	}
}

func TestFormatOfLists(t *testing.T) {
	l := ListOf(Range{From: 300, End: 302, Epoch: 2}, Range{From: 7, End: 8, Epoch: 2}, Range{From: 1, End: 2, Epoch: 3, OrEarlier: true})
	if got, want := hex.EncodeToString(l.Pack()), "03040704a402030701"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	for _, bad := range []string{"03", "0304", "0207", "010407", "030407030407", "0304ffffffffffffffff7f", "80"} {
		data, _ := hex.DecodeString(bad)
		if _, err := Packed(data).Unpack(); err == nil {
			t.Errorf("%s was accepted", bad)
		}
	}
}
