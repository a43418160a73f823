package cli

import (
	"testing"

	"chronik/internal/testing/clitest"
)

func TestTelemetryCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
		runSteps(t, addr, []step{
			{args: "telemetry subscribe shop --metrics a.,b. --match client_id=s.* --interval 10s", want: "="},
			{args: "telemetry list", want: "shop  10s       a.,b.    client_id=s.*\n"},
			{args: "telemetry subscribe shop", want: "="},
			{args: "telemetry list", want: "shop  30s       *\n"},
			{args: "telemetry subscribe shop --metrics=", want: "="},
			{args: "telemetry list --json", want: `"metrics": []`},
			{args: "telemetry subscribe shop --match user=a", code: 1, want: "client_software_name"},
			{args: "telemetry subscribe shop --interval 1h", code: 2, want: "want 100ms to 5m"},
			{args: "telemetry unsubscribe shop", want: "="},
			{args: "telemetry unsubscribe shop", code: 1, want: "there is no subscription"},
			{args: "telemetry subscribe x --match clientid=a", code: 1, want: "nothing was changed"},
			{args: "telemetry subscribe x --metrics org.*", code: 2, want: "without *"},
			{args: "telemetry subscribe x --match client_id=a --match client_id=b", code: 2, want: "two patterns"},
			{args: "telemetry subscribe x --match client_id=[z-a]", code: 1, want: "range"},
			{args: "telemetry subscribe x --match client_id=a.*+", code: 1, want: "repetition"},
			{args: "telemetry list --json", want: "=[]\n"},
			{args: "telemetry subscribe x --metrics org_apache", want: "may match nothing"},
		})
	})
}
