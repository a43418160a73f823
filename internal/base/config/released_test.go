package config

import (
	"os"
	"strconv"
	"strings"
	"testing"
)

// releasedCandidates are the values that testdata/released.txt was created with.
var releasedCandidates = []string{"", "-2", "-1", "0", "1", "2", "13", "14", "100", "1023", "1024", "4096", "1048575", "1048576", "2147483647",
	"2147483648", "9223372036854775807", "9223372036854775808", "true", "false", "TRUE", "True", "yes", "0.0", "0.5", "1.0", "1.5", "1e308",
	"-0.1", "delete", "compact", "compact,delete", "delete,compact", "Compact", "none", "producer", "uncompressed", "gzip", "zstd", "GZIP",
	"CreateTime", "LogAppendTime", "createtime", "commit", "interval", " 5 ", "5,", "0:1", "*", "1:2,3:4", "classic", "classic,consumer",
	"uniform", "range", "a", "localhost:9092", "disabled", "bidirectional", "warn", "info"}

// At level 0, clients can set only values that a node of d7faeae accepts. That release would use
// the defaults of a topic with another value, and delete records that the topic's other keys
// protect. testdata/released.txt lists the candidates that it accepts, for each topic key and each
// dynamic broker key. It ignores unknown broker keys.
func TestReleasedValues(t *testing.T) {
	text, err := os.ReadFile("testdata/released.txt")
	if err != nil {
		t.Fatal(err)
	}
	released := map[string]map[string]bool{}
	for line := range strings.Lines(string(text)) {
		name, rest, _ := strings.Cut(strings.TrimSpace(line), " \"")
		released[name] = map[string]bool{}
		for rest = "\"" + rest; rest != ""; rest = strings.TrimPrefix(rest, " ") {
			quoted, err := strconv.QuotedPrefix(rest)
			if err != nil {
				t.Fatalf("%s: %v", line, err)
			}
			value, _ := strconv.Unquote(quoted)
			released[name][value] = true
			rest = rest[len(quoted):]
		}
	}
	checked := 0
	check := func(kind string, k *Key, required bool) {
		takes, known := released[kind+" "+k.Name]
		for _, value := range releasedCandidates {
			if (known || required) && k.Check(value) == nil && k.CheckLevel(0, value) == nil && !takes[value] {
				t.Errorf("%s key %s=%q can be set at level 0, but the release does not accept it", kind, k.Name, value)
			}
			checked++
		}
	}
	for i := range topicKeys {
		check("topic", &topicKeys[i], true)
	}
	for i := range brokerKeys {
		if brokerKeys[i].Dynamic {
			check("broker", &brokerKeys[i], false)
		}
	}
	if len(released) < 30 || checked == 0 {
		t.Errorf("the release has only %d keys", len(released))
	}
}
