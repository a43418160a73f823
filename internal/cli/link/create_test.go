package link

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"chronik/internal/node/http/api"
)

func TestFlagsOfANewLink(t *testing.T) {
	parse := func(address string, args ...string) (api.NewLink, error) {
		cmd := &cobra.Command{}
		flags := addLinkFlags(cmd)
		if err := cmd.ParseFlags(args); err != nil {
			t.Fatal(err)
		}
		return flags.link(cmd, address)
	}
	got, err := parse("kafka:9092", "--topics", "a, b", "--groups", "a, b")
	if want := []string{"a", "b"}; err != nil || !slices.Equal(got.Topics, want) || !slices.Equal(got.Scope.Groups, want) {
		t.Errorf("%+v, %v", got, err)
	}
	for _, address := range []string{"kafka", "SASL_SSL://kafka:9092", "me:secret@kafka:9092"} {
		if _, err := parse(address); err == nil || !strings.Contains(err.Error(), "HOST:PORT") || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", address, err)
		}
	}
	file := filepath.Join(t.TempDir(), "client.properties")
	for text, want := range map[string]string{
		"securty.protocol=SSL\nssl.truststore.location=ca.pem":                     "security.protocol is missing or misspelled",
		"security.protocol=SSL\nssl.truststore.location=" + filepath.ToSlash(file): "another format",
	} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := parse("kafka:9092", "--source-config", file); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", text, err)
		}
	}
}
