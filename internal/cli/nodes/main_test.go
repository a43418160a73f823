package nodes

import (
	"testing"

	"chronik/internal/cli"
	"chronik/internal/testing/clitest/harness"
)

func TestMain(m *testing.M) { harness.Main(m, cli.Execute) }
