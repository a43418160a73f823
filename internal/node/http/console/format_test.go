package console

import (
	"math"
	"testing"
	"time"
)

func TestFormats(t *testing.T) {
	var missing *float64
	gaps := lineChart("Rate", time.Hour, compact, series{Values: []float64{0, 5, math.NaN(), 2.5, 1}})
	for i, c := range [][2]string{
		{size(0), "0 B"}, {size(1536), "1.5 KiB"}, {size(1<<20 - 1), "1 MiB"}, {size(300 << 30), "300 GiB"}, {size(-1), unknown},
		{count(int64(math.MaxInt64)), "9,223,372,036,854,775,807"}, {count(-123456), "-123,456"}, {count(new(999)), "999"}, {count(missing), unknown},
		{compact(0.25), "0.25"}, {compact(999_960), "1M"}, {compact(12_345), "12.3k"}, {counted(1, "topic"), "1 topic"},
		{millis(3), "3 ms"}, {seconds(0), "0 s"}, {seconds(2.54), "2.5 s"}, {seconds(125), "2 min 5 s"}, {duration(25 * time.Hour), "1 d 1 h"},
		{seconds(math.Inf(1)), unknown}, {millis(int64(7 * 86400e3)), "7 d"},
		{utc(int64(0)), "1970-01-01 00:00:00 UTC"}, {utc((*time.Time)(nil)), unknown}, {ago(time.Now().Add(-50 * time.Hour)), "2 d 2 h ago"},
		{sentence("there is none"), "There is none."}, {sentence("retention.ms: too low"), "retention.ms: too low."},
		{join([]int32{1, 2}), "1, 2"}, {newBar(1, 1000, "").Percent, "1%"}, {newBar(1, 0, "").Percent, "0%"},
		{command("a", "", "it's $x", "k=v"), `chronik a '' 'it'\''s $x' k=v`},
		{commandOn("topic delete", "-x", "--dry-run"), "chronik topic delete --dry-run -- -x"},
		{gaps.Lines[0].Path, "M0 100 250 16.7h0M750 58.3 1000 83.3h0"}, {gaps.Lines[0].End(), "M1000 83.3h0"}, {gaps.Y[0].Label, "6"}, {gaps.Lines[0].Last, "1"},
		{lineChart("", time.Hour, size, series{Values: []float64{3000}}).Y[1].Label, "2 KiB"},
	} {
		if c[0] != c[1] {
			t.Errorf("%d: got %q, want %q", i, c[0], c[1])
		}
	}
}
