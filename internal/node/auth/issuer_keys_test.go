package auth

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
)

const noKeys = `{"keys":[]}`

func writeFile(t *testing.T, name string, text []byte) string {
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// wantKeys checks that k fetches noKeys or, unless refusal is empty, fails with that text.
func wantKeys(t *testing.T, k issuerKeys, refusal string) {
	t.Helper()
	text, err := k.fetch(t.Context())
	if refusal == "" && string(text) != noKeys || refusal != "" && (err == nil || !strings.Contains(err.Error(), refusal)) {
		t.Errorf("%+v: %q, %v", k, text, err)
	}
}

func TestIssuerKeysInAFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wantKeys(t, issuerKeys{KeysURL: "file://" + writeFile(t, "keys.json", []byte("\uFEFF"+noKeys))}, "")
		wantKeys(t, issuerKeys{KeysURL: "file:" + writeFile(t, "large", make([]byte, keysBytesMax+1))}, "more than")
	})
}
