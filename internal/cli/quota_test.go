package cli

import (
	"testing"

	"chronik/internal/testing/clitest"
)

func TestQuotaCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
		runSteps(t, addr, []step{
			{args: "quota list --json", want: "=[]\n"},
			{args: "quota set producer_byte_rate=1048576 request_percentage=12.5 --user alice", want: "="},
			{args: "quota set consumer_byte_rate=7 --user * --client app", want: "="},
			{args: "quota set connection_creation_rate=10 --ip *", want: "="},
			{args: "quota list", want: "alice  -          -   producer_byte_rate        1048576\n"},
			{args: "quota list", want: "*      app        -   consumer_byte_rate        7\n"},
			{args: "quota list --json", want: `"request_percentage": 12.5`},
			{args: "quota delete producer_byte_rate request_percentage --user alice", want: "="},
			{args: "quota delete consumer_byte_rate --user * --client app", want: "="},
			{args: "quota list", want: "=USER  CLIENT ID  IP  QUOTA                     VALUE\n-     -          *   connection_creation_rate  10\n"},
			{args: "quota set producer_byte_rate=1", code: 2, want: "--user, --client or --ip is required"},
			{args: "quota set producer_byte_rate --user alice", code: 2, want: "want QUOTA=VALUE"},
			{args: "quota set bytes=1 --user alice", code: 1, want: "bytes"},
			{args: "quota set producer_byte_rate=1 --ip 10.0.0.1", code: 1, want: "producer_byte_rate"},
		})
	})
}
