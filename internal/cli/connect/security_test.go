package connect

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// The password is the first line of the input; the rest are records.
func TestPasswordBeforeRecords(t *testing.T) {
	r := strings.NewReader("the secret\nrecord 1\n")
	if line, err := passwordLine(r); line != "the secret" || err != nil || r.Len() != len("record 1\n") {
		t.Errorf("%q, %v, %d bytes left", line, err, r.Len())
	}
	if line, err := passwordLine(strings.NewReader("x")); line != "x" || err != nil {
		t.Errorf("%q, %v", line, err)
	}
}

func TestCommandConfig(t *testing.T) {
	file := filepath.Join(t.TempDir(), "client.properties")
	for _, tc := range []struct{ text, want string }{
		{"security.protocol=TLS", "want one of PLAINTEXT, SSL"}, {"security.protocol=SSL\nssl.keystore.type=JKS", "convert the file to PEM"},
		{"security.protocol=SASL_SSL\nsasl.jaas.config=secret", "sasl.jaas.config"}, {"security.protocol=SSL\nsasl.jaas.config=secret", ""},
	} {
		if err := os.WriteFile(file, []byte(tc.text), 0o600); err != nil {
			t.Fatal(err)
		}
		c := AddFlags(&cobra.Command{})
		c.CommandConfig = file
		_, err := c.Options(c.flags)
		if (err == nil) != (tc.want == "") || err != nil && (!strings.Contains(err.Error(), tc.want) || strings.Contains(err.Error(), "secret")) {
			t.Errorf("%s: %v", tc.text, err)
		}
	}
}

// Settings are read as Windows programs save them: with CR LF, also after a continued line, and in
// ISO 8859-1.
func TestCommandConfigOfWindows(t *testing.T) {
	file := filepath.Join(t.TempDir(), "client.properties")
	text := "security.protocol=SASL_PLAINTEXT\r\nsasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \\\r\n" +
		"    username=\"alice\" \\\r\n    password=\"gr\xfcn\";\r\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	c := AddFlags(&cobra.Command{})
	c.CommandConfig = file
	if _, err := c.Options(c.flags); err != nil || c.User != "alice" || c.Password != "grün" {
		t.Errorf("user %q, password %q, %v", c.User, c.Password, err)
	}
}
