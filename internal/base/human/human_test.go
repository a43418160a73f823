package human

import "testing"

func TestTexts(t *testing.T) {
	for _, c := range [][2]string{
		{Count(0, "topic"), "0 topics"}, {Count(1, "topic"), "1 topic"},
		{List([]string{"a", "b"}, 2), "a, b"}, {List([]string{"a", "b", "c"}, 2), "a, b and 1 more"},
		{Number(int64(-123456)), "-123,456"}, {Rounded(0.25), "0.25"}, {Rounded(999_960), "1M"},
		{Seconds(0.003), "3 ms"}, {Seconds(2.54), "2.5 s"}, {Seconds(125), "2 min 5 s"}, {Seconds(90000), "1 d 1 h"},
		{Size(1023), "1023 B"}, {Size(1536), "1.5 KiB"}, {Size(1<<20 - 1), "1 MiB"}, {Size(float64(1 << 60)), "1024 PiB"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}
