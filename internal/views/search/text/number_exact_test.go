package text

import (
	"math/big"
	"testing"
)

// Numbers with the same place have the order of their exact values.
func TestCompareAt(t *testing.T) {
	numbers := []string{
		"9007199254740992", "9007199254740993", "9.007199254740993e15", "09007199254740992.50", "+9007199254740992",
		"-9007199254740992", "-9007199254740993", "0", "-0.0", "1e-400", "-1e-400", "2E-400", "0.1", ".10", "1e-1",
		"0.10000000000000000001", "0.09999999999999999999", "8", "0x1p3", "80e-1", "7.99999999999999999999",
	}
	compared := 0
	for _, a := range numbers {
		place, _ := NumberOf([]byte(a))
		x, _ := new(big.Rat).SetString(a)
		if shortest, _ := new(big.Rat).SetString(string(place.Text())); !Rounded([]byte(a)) && x.Cmp(shortest) != 0 {
			t.Errorf("%s is not rounded, but its place is that of %s", a, place.Text())
		}
		for _, b := range numbers {
			if other, _ := NumberOf([]byte(b)); other != place {
				continue
			}
			compared++
			y, _ := new(big.Rat).SetString(b)
			if got := CompareAt(place, []byte(a), []byte(b)); got != x.Cmp(y) {
				t.Errorf("%s compared with %s is %d", a, b, got)
			}
		}
	}
	if compared < 3*len(numbers) {
		t.Errorf("only %d pairs share a place", compared)
	}
}
