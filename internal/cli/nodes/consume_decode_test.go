package nodes

import (
	"strings"
	"testing"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestDecoderFlags(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		harness.FakeCluster(t)
		const records = `{"partition": 0, "key_base64": "AQAAAAAAAAE=", "value_base64": "/wA="}` + "\n" + `{"partition": 0, "key": "abc", "value": "ok"}`
		if code, _, errs := harness.RunWith(t, records, "produce", "t", "--format", "json"); code != exit.OK {
			t.Fatal(errs)
		}
		for flags, want := range map[string]string{
			"--format key-value --key-decoder auto --value-decoder auto":  "72057594037927937\tff00\nabc\tok\n",
			"--format key-value --key-decoder hex --value-decoder int16":  "0100000000000001\t-256\n616263\t28523\n",
			"--format json --key-decoder int64 --value-decoder hex":       `"key_json":72057594037927937,"value_json":"ff00"}`,
			"--format key-value --key-decoder int64 --value-decoder text": "like others of the wrong size: int64 needs 8 bytes, not 3",
			"--format %k --key-decoder hex":                               "--key-decoder has no effect",
			"--format %s --value-decoder hex":                             "--value-decoder has no effect",
			"--key-decoder long":                                          "want one of auto registry text hex int16",
			"--raw --value-decoder hex":                                   "--raw and --value-decoder exclude each other",
		} {
			_, out, errs := harness.Run(t, strings.Fields("consume t --partition 0 --from=-2 "+flags)...)
			if !strings.Contains(out+errs, want) {
				t.Errorf("%s: %q and %q, want %q", flags, out, errs, want)
			}
		}
	})
}
