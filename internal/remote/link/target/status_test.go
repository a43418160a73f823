package target

import (
	"testing"
)

func TestTimeLeft(t *testing.T) {
	for name, c := range map[string]struct {
		speed Speed
		lag   int64
		want  float64 // -1 for never
	}{
		"idle":                {Speed{}, 0, 0},
		"stalled":             {Speed{}, 10, -1},
		"first copy":          {Speed{Copied: 100}, 6000, 60},
		"the source grows":    {Speed{Copied: 100, Growth: 75}, 6000, 240},
		"falls behind":        {Speed{Copied: 100, Growth: 150}, 6000, -1},
		"close behind a load": {Speed{Copied: 100, Growth: 101}, 50, 0.5},
	} {
		if got, ok := c.speed.Left(c.lag); ok != (c.want >= 0) || ok && got != c.want {
			t.Errorf("%s: %v, %t; want %v", name, got, ok, c.want)
		}
	}
}
