package nodes

import (
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestQuotaCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "quota list --json", Want: "=[]\n"},
			{Args: "quota set producer_byte_rate=1048576 request_percentage=12.5 --user alice", Want: "="},
			{Args: "quota set consumer_byte_rate=7 --user * --client app", Want: "="},
			{Args: "quota set connection_creation_rate=10 --ip *", Want: "="},
			{Args: "quota list", Want: "alice  -          -   producer_byte_rate        1048576\n"},
			{Args: "quota list", Want: "*      app        -   consumer_byte_rate        7\n"},
			{Args: "quota list --json", Want: `"request_percentage": 12.5`},
			{Args: "quota delete producer_byte_rate request_percentage --user alice", Want: "="},
			{Args: "quota delete consumer_byte_rate --user * --client app", Want: "="},
			{Args: "quota list", Want: "=USER  CLIENT ID  IP  QUOTA                     VALUE\n-     -          *   connection_creation_rate  10\n"},
			{Args: "quota set producer_byte_rate=1", Code: 2, Want: "--user, --client or --ip is required"},
			{Args: "quota set producer_byte_rate --user alice", Code: 2, Want: "want QUOTA=VALUE"},
			{Args: "quota set bytes=1 --user alice", Code: 1, Want: "bytes"},
			{Args: "quota set producer_byte_rate=1 --ip 10.0.0.1", Code: 1, Want: "producer_byte_rate"},
		})
	})
}
