package verify

import "testing"

// A journal is checked by any later release, so the values of a run never change.
func TestValuesStay(t *testing.T) {
	h := History{Run: "0000002a", ValueBytes: 40}
	if got, want := string(h.value(3, 17)), "17 afelbmkbibocheoefihaelmekniepbjiblhdf"; got != want {
		t.Errorf("value %q, want %q", got, want)
	}
}
