package start

import "testing"

func TestCollectPercent(t *testing.T) {
	for _, c := range []struct {
		live uint64
		want int
	}{{0, 200}, {20 << 20, 200}, {48 << 20, 200}, {96 << 20, 100}, {150 << 20, 64}, {10 << 30, 50}} {
		if got := collectPercent(c.live); got != c.want {
			t.Errorf("%d bytes: %d%%, want %d%%", c.live, got, c.want)
		}
	}
}

func TestSurplus(t *testing.T) {
	for _, c := range []struct {
		objects, free, live uint64
		want                bool
	}{{30 << 20, 0, 20 << 20, false}, {70 << 20, 0, 20 << 20, true}, {22 << 20, 50 << 20, 20 << 20, true}, {400 << 20, 0, 300 << 20, false}, {400 << 20, 60 << 20, 300 << 20, true}} {
		if got := surplus(c.objects, c.free, c.live); got != c.want {
			t.Errorf("%d bytes of objects, %d free, %d live: %v", c.objects, c.free, c.live, got)
		}
	}
}
