package nodes

import (
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestTelemetryCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "telemetry subscribe shop --metrics a.,b. --match client_id=s.* --interval 10s", Want: "="},
			{Args: "telemetry list", Want: "shop  10s       a.,b.    client_id=s.*\n"},
			{Args: "telemetry subscribe shop", Want: "="},
			{Args: "telemetry list", Want: "shop  30s       *\n"},
			{Args: "telemetry subscribe shop --metrics=", Want: "="},
			{Args: "telemetry list --json", Want: `"metrics": []`},
			{Args: "telemetry subscribe shop --match user=a", Code: 1, Want: "client_software_name"},
			{Args: "telemetry subscribe shop --interval 1h", Code: 2, Want: "want 100ms to 5m"},
			{Args: "telemetry unsubscribe shop", Want: "="},
			{Args: "telemetry unsubscribe shop", Code: 1, Want: "there is no subscription"},
			{Args: "telemetry subscribe x --match clientid=a", Code: 1, Want: "nothing was changed"},
			{Args: "telemetry subscribe x --metrics org.*", Code: 2, Want: "without *"},
			{Args: "telemetry subscribe x --match client_id=a --match client_id=b", Code: 2, Want: "two patterns"},
			{Args: "telemetry subscribe x --match client_id=[z-a]", Code: 1, Want: "range"},
			{Args: "telemetry subscribe x --match client_id=a.*+", Code: 1, Want: "repetition"},
			{Args: "telemetry list --json", Want: "=[]\n"},
			{Args: "telemetry subscribe x --metrics org_apache", Want: "may match nothing", Advice: true},
		})
	})
}
