package human

import (
	"fmt"
	"strings"
)

// Count returns a number with a noun, such as "1 topic" or "2 topics".
func Count[N ~int | ~int32 | ~int64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// List joins at most limit names and counts the rest, such as "a, b and 3 more".
func List(names []string, limit int) string {
	if len(names) <= limit {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), len(names)-limit)
}

// Size returns a number of bytes with a binary unit, such as "1.5 MiB".
func Size[N ~int | ~int64 | ~float64](bytes N) string {
	n, units := float64(bytes), []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB"}
	for n >= 1023.95 && len(units) > 1 { // would be printed as 1024.0
		n, units = n/1024, units[1:]
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", n), ".0") + " " + units[0]
}
