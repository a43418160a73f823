package bucket

import (
	"net/http"
	"testing"
)

func TestCheckNotesVersioning(t *testing.T) {
	for version, want := range map[string]bool{"": false, "null": false, "3HL4kqtJ": true} {
		m := &mock{hook: func(w http.ResponseWriter, _ *http.Request) bool {
			w.Header().Set("X-Amz-Version-Id", version)
			return false
		}}
		noted := false
		Check(t.Context(), m.open(t, Config{Region: "us-east-1"}), 10, func(s Step) { noted = noted || s.Note != "" })
		if noted != want {
			t.Errorf("version %q: noted %v", version, noted)
		}
	}
}
