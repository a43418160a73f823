package bucket

import (
	"net/http"
	"strconv"
	"strings"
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

func TestCheckNotesSoftDelete(t *testing.T) {
	for _, soft := range []bool{false, true} {
		withAzure(t, func(t *testing.T, azure *azureMock) {
			azure.hook = func(w http.ResponseWriter, _ *http.Request) bool {
				w.Header().Set("x-ms-delete-type-permanent", strconv.FormatBool(!soft))
				return false
			}
			for _, b := range []Bucket{azure.open(t, Config{}), (&mock{google: soft}).open(t, elsewhere)} {
				notes := ""
				Check(t.Context(), b, 10, func(s Step) { notes += s.Note })
				if strings.Contains(notes, "soft delete") != soft {
					t.Errorf("%s, soft delete %v: %q", b.Name(), soft, notes)
				}
			}
		})
	}
}
