package text

import (
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"strconv"
	"testing"

	"chronik/internal/testing/testkit"
)

// checkNumber compares NumberOf with strconv.
func checkNumber(t *testing.T, s string) {
	t.Helper()
	want, err := strconv.ParseFloat(s, 64)
	got, ok := NumberOf([]byte(s))
	if isNumber := err == nil && !math.IsNaN(want) && len(s) <= NumberMax; ok != isNumber || ok && got != PlaceOf(want) {
		t.Errorf("%q is %#x, %v; want %#x, %v", s, got, ok, PlaceOf(want), isNumber)
	}
}

func TestNumberOf(t *testing.T) {
	for _, s := range []string{"", "-", ".", "-.", "0", "-0", "00012", ".5", "5.", "1.2.3", "+7", "+-7", "-+7", "1e3", "1E-3", "1e", "1e+", "1e400", "1e-400", "12e4x", "e5", ".e5", "0x1p4", "0x12", "0X1P-2",
		"-0x1p4", "x1p", "1_000", "1_000e1_0", "0x_1p1", "inf", "-Inf", "+infinity", "info", "infinite", "nan", "-nan", "NaN", "null", "true", " 1", "1 ", "2026-12-24", "10.0.0.1", "٣", "999999999999999",
		"9999999999999999", "9007199254740993", "-9007199254740993", "0.1234567890123456789", "123456789012345678901234567890", "0.000000000000001", "1.7976931348623159e308", "4.9e-324"} {
		checkNumber(t, s)
	}
	for seed := range testkit.Seeds(t, 1, 1) {
		r := rand.New(rand.NewPCG(seed, 2))
		for range 20_000 {
			checkNumber(t, strconv.FormatFloat((r.Float64()-0.5)*math.Pow10(r.IntN(40)-20), "feg"[r.IntN(3)], r.IntN(20)-1, 64))
			b := make([]byte, r.IntN(8))
			for i := range b {
				b[i] = "0123456789.-+eExXpP_infINFaty"[r.IntN(29)]
			}
			checkNumber(t, string(b))
		}
	}
}

// Places are in the order of the numbers.
func TestPlaceOf(t *testing.T) {
	all := []float64{math.Inf(-1), -math.MaxFloat64, -1e15, -2, -1, -0.5, -math.SmallestNonzeroFloat64, 0, math.SmallestNonzeroFloat64, 0.5, 1, 2, 1 << 53, 1<<53 + 2, math.Inf(1)}
	for i := 1; i < len(all); i++ {
		if a, b := PlaceOf(all[i-1]), PlaceOf(all[i]); a >= b {
			t.Error(fmt.Sprint(all[i-1], " has the place ", a, ", ", all[i], " has ", b))
		}
	}
	if PlaceOf(math.Copysign(0, -1)) != PlaceOf(0) {
		t.Error("-0 is not 0")
	}
}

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
